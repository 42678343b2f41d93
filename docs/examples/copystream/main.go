// Copystream copies the records of a stream to another cluster, each exactly once. After a crash, start it again, and
// it continues. Several copies of it can run at once, and share the work.
//
// It commits its offsets every second, so after a crash it publishes the records since the last commit again. The other
// cluster skips those duplicates, because each record gets an ID made of its original cluster, stream, partition and
// offset.
//
// client.Message.ID says how long a partition remembers IDs. Pauses in which nobody publishes to it do not count. So
// copystream may be down for any time, unless other applications publish to the target stream, or that gets more
// partitions.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

func main() {
	if len(os.Args) != 4 {
		log.Fatal("usage: copystream FROM-ADDRESS TO-ADDRESS FILTER")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	from, err := client.Connect(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	defer from.Close()
	to, err := client.Connect(ctx, os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	defer to.Close()
	if err := copyRecords(ctx, from, to, os.Args[3]); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// copyRecords copies until ctx ends. Every second it waits until the copies are stored, and then commits its offsets.
func copyRecords(ctx context.Context, from, to *client.Client, filter string) error {
	records, err := from.Consumer(ctx, "copystream", filter, client.ManualCommit())
	if err != nil {
		return err
	}
	defer records.Close()
	for {
		oneSecond, cancel := context.WithTimeout(ctx, time.Second)
		err := records.Each(oneSecond, func(r client.Record) error {
			return to.PublishAsync(ctx, client.Message{
				ID:      fmt.Sprintf("%x/%d/%d/%d", from.Server().Cluster, r.StreamID(), r.Partition, r.Offset),
				Subject: r.Subject,
				Key:     r.Key,
				Value:   r.Value,
				Headers: r.HeaderList(),
				Time:    r.Time(),
			}, nil)
		})
		cancel()
		if ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		if err := to.Flush(ctx); err != nil {
			return err
		}
		// ErrNotHeld means that another copystream has taken over a partition. It publishes those records again.
		if err := records.CommitAll(ctx); err != nil && !errors.Is(err, client.ErrNotHeld) {
			return err
		}
	}
}
