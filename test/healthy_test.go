//go:build linux && faults && nightly

package test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestHealthyBursts: bursts are no trouble. Publishers send as fast as they can for 1 to 15 seconds, and then pause for up to a minute. A consumer and
// a queue keep up, and one job in a hundred fails once. No node may find a problem or a warning, or have one in its metrics.
func TestHealthyBursts(t *testing.T) {
	w := newWard(t, 16<<30)
	w.run("stream", "create", "clicks", "--partitions", "3", "--max-bytes", "512MiB")
	w.run("stream", "create", "jobs", "--max-age", "10m")
	var clicks, jobs atomic.Int64
	w.consume("rollup", "clicks.>", func(client.Record) error { clicks.Add(1); return nil })
	q, err := w.client.Queue(t.Context(), "workers", "jobs.>")
	if err != nil {
		t.Fatal(err)
	}
	w.program(func(ctx context.Context) {
		defer q.Close()
		_ = q.Each(ctx, func(d client.Delivery) error {
			if d.Offset%100 == 0 && d.Deliveries == 1 {
				return errors.New("try again")
			}
			jobs.Add(1)
			return nil
		})
	})
	w.program(func(ctx context.Context) { bursts(ctx, t, w.client, "clicks.page", 2000) })
	w.program(func(ctx context.Context) { bursts(ctx, t, w.client, "jobs.mail", 16) })

	end, looks := time.Now().Add(time.Duration(harness.Count(t, "TIDEWIRE_MINUTES", 3))*time.Minute), 0
	for tick := time.Tick(2 * time.Second); time.Now().Before(end); <-tick {
		looks++
		node := looks % len(w.Nodes)
		for _, f := range w.why(node) {
			t.Errorf("%s, node %d: %s", time.Now().Format(time.TimeOnly), node+1, f.Text())
		}
		for line := range strings.Lines(w.http(node, "/metrics", "")) {
			if strings.HasPrefix(line, "tidewire_findings") {
				t.Errorf("%s, node %d: %s", time.Now().Format(time.TimeOnly), node+1, line)
			}
		}
	}
	if t.Logf("%d examinations; %d clicks and %d jobs were finished", looks, clicks.Load(), jobs.Load()); clicks.Load() == 0 || jobs.Load() == 0 {
		t.Error("there was no load")
	}
}

// bursts publishes until ctx ends, with so many records in flight.
func bursts(ctx context.Context, t *testing.T, c *client.Client, subject string, inFlight int) {
	value := make([]byte, 200)
	for {
		for end := time.Now().Add(time.Second + rand.N(14*time.Second)); time.Now().Before(end); {
			var err error
			for range inFlight {
				err = errors.Join(err, c.PublishAsync(ctx, client.Message{Subject: subject, Key: fmt.Append(nil, rand.N(10_000)), Value: value}, nil))
			}
			if err = errors.Join(err, c.Flush(ctx)); ctx.Err() != nil {
				return
			} else if err != nil {
				t.Error(err)
			}
		}
		select {
		case <-time.After(rand.N(time.Minute)):
		case <-ctx.Done():
			return
		}
	}
}
