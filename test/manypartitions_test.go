//go:build linux && faults

package test

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestManyPartitionsFewFiles gives a node more partitions than its logs may have open files. It publishes to all of them and reads all of them,
// and does both again after SIGKILL and after SIGTERM.
func TestManyPartitionsFewFiles(t *testing.T) {
	const perStream = 100
	partitions, files := harness.Count(t, "TIDEWIRE_PARTITIONS", 300), harness.Count(t, "TIDEWIRE_FILES", 256)
	s := harness.NewServer(t, harness.Config{Wrapper: []string{"prlimit", fmt.Sprintf("--nofile=%d:%[1]d", files)}})
	began := time.Now()
	c := harness.Connect(t, s.Address())
	for i := range partitions / perStream {
		name := fmt.Sprint("many", i)
		if _, err := c.CreateStream(harness.Context(t), client.StreamConfig{Name: name, Subjects: []string{"many." + name}, Partitions: perStream}); err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("created in %v", time.Since(began))

	type place struct {
		stream    string
		partition uint32
		offset    uint64
	}
	acked := make(map[place]string)
	publish := func(c *client.Client) {
		var mu sync.Mutex
		reached := make(map[place]bool)
		for len(reached) < partitions && !t.Failed() { // keys choose the partition
			for i := range 4 * partitions {
				stream, value := fmt.Sprint("many", i%(partitions/perStream)), strconv.FormatInt(time.Now().UnixNano(), 36)+strconv.Itoa(i)
				m := client.Message{Subject: "many." + stream, Key: []byte(value), Value: []byte(value)}
				err := c.PublishAsync(t.Context(), m, func(ack client.Ack, err error) {
					if err != nil {
						t.Error(err)
					}
					mu.Lock()
					defer mu.Unlock()
					acked[place{stream, ack.Partition, ack.Offset}], reached[place{stream, ack.Partition, 0}] = value, true
				})
				if err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Flush(harness.Context(t)); err != nil {
				t.Fatal(err)
			}
		}
	}
	read := func(c *client.Client) {
		ctx := harness.Context(t)
		sub, err := c.Subscribe(ctx, "many.>", client.FromFirst())
		if err != nil {
			t.Fatal(err)
		}
		defer sub.Close()
		seen := make(map[place]bool)
		for r, err := range sub.All(ctx) {
			at := place{r.Stream, r.Partition, r.Offset}
			if err != nil || seen[at] || acked[at] != string(r.Value) {
				t.Fatalf("after %d of %d records: %q at %v, %v", len(seen), len(acked), r.Value, at, err)
			}
			if seen[at] = true; len(seen) == len(acked) {
				return
			}
		}
	}
	for _, end := range []func(){s.Kill, s.Stop} {
		publish(c)
		read(c)
		t.Logf("%d records after %v; %d open files, %d MiB", len(acked), time.Since(began), openFiles(t, s.Pid()), s.Usage(t).Resident>>20)
		_ = c.Close()
		end()
		t.Logf("ended after %v", time.Since(began))
		s.Start()
		t.Logf("started after %v", time.Since(began))
		c = harness.Connect(t, s.Address())
		read(c)
	}
	harness.Report(t, "many partitions", "with %d open files, a node kept %d records in %d partitions through two restarts", files, len(acked), partitions)
}
