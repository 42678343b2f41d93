//go:build long

package test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// worker processes records until ctx ends, or until it has left after some of them. It notes those that it knows to be settled.
type worker func(ctx context.Context, c *client.Client, h *history, leaveAfter int) error

// batch is how many records a worker processes before it waits until they are settled.
const batch = 25

func consume(ctx context.Context, c *client.Client, h *history, leaveAfter int) error {
	in, err := c.Consumer(ctx, "workers", "jobs.>", client.SessionTime(3*time.Second))
	if err != nil {
		return err
	}
	defer in.Close()
	var done []string
	n := 0
	for r, err := range in.All(ctx) {
		if err != nil {
			return err
		}
		h.process(string(r.Value))
		if done = append(done, string(r.Value)); len(done) >= batch || r.Offset%10 == 0 {
			switch err := in.CommitAll(ctx); {
			case err == nil:
				h.settle(done)
			case !errors.Is(err, client.ErrNotHeld): // otherwise another member repeats some of them
				return err
			}
			done = nil
		}
		if n++; n == leaveAfter {
			break
		}
	}
	return nil
}

func work(ctx context.Context, c *client.Client, h *history, leaveAfter int) error {
	q, err := c.Queue(ctx, "workers", "jobs.>", client.AckWait(5*time.Second), client.Backoff(time.Millisecond), client.SessionTime(3*time.Second))
	if err != nil {
		return err
	}
	defer q.Close()
	var done []string
	n := 0
	for d, err := range q.All(ctx) {
		if err != nil {
			return err
		}
		if d.Deliveries == 1 && d.Offset%50 == 7 { // it fails now and then
			d.Nak(time.Millisecond)
			continue
		}
		h.process(string(d.Value))
		d.Ack()
		if done = append(done, string(d.Value)); len(done) >= batch || d.Offset%10 == 0 {
			err := q.Flush(ctx)
			if err != nil && !errors.Is(err, client.ErrNotHeld) {
				return err
			}
			h.answer(done, err == nil)
			done = nil
		}
		if n++; n == leaveAfter {
			break
		}
	}
	return nil
}

// fetch asks for records on demand.
func fetch(ctx context.Context, c *client.Client, h *history, leaveAfter int) error {
	q, err := c.Queue(ctx, "workers", "jobs.>", client.OnDemand(), client.AckWait(5*time.Second), client.SessionTime(3*time.Second))
	if err != nil {
		return err
	}
	defer q.Close()
	for n := 0; n < leaveAfter; {
		records, err := q.Fetch(ctx, batch, 100*time.Millisecond)
		if err != nil {
			return err
		}
		var done []string
		for _, d := range records {
			h.process(string(d.Value))
			d.Ack()
			done = append(done, string(d.Value))
		}
		n += len(records)
		err = q.Flush(ctx)
		if err != nil && !errors.Is(err, client.ErrNotHeld) {
			return err
		}
		h.answer(done, err == nil)
	}
	return nil
}

// TestClusterMembers kills the leaders of a stream with SIGKILL while programs that use the Go client process its records, and some of them
// leave and come. Each record is processed, and those of a key in their order.
func TestClusterMembers(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]worker{"consumer": consume, "queue": work, "fetch": fetch} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testClusterMembers(t, f)
		})
	}
}

func testClusterMembers(t *testing.T, f worker) {
	const keys, each = 40, 50
	c := harness.NewCluster(t, harness.ClusterConfig{})
	cl := harness.Connect(t, c.Addresses())
	ctx, cancel := context.WithCancel(harness.Context(t))
	if _, err := cl.CreateStream(ctx, client.StreamConfig{Name: "jobs", Subjects: []string{"jobs.>"}, Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	h := &history{t: t, done: map[string]int{}, settled: map[string]bool{}, changed: make(chan struct{}, 1)}
	var members sync.WaitGroup
	defer members.Wait()
	defer cancel()
	for i := range 3 {
		own := harness.Connect(t, c.Addresses())
		members.Go(func() {
			for ctx.Err() == nil {
				if err := f(ctx, own, h, 200*(i+1)); err != nil && ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	journal := harness.NewJournal(0, "jobs", 3)
	for n := range each {
		for k := range keys {
			key := fmt.Sprint("key-", k)
			if _, err := cl.Publish(ctx, client.Message{Subject: "jobs.new", Key: []byte(key), Value: fmt.Appendf(nil, "%s %d", key, n)}); err != nil {
				t.Fatal(err)
			}
		}
		if n == each/3 || n == 2*each/3 {
			leader := c.Leader(journal, 0)
			leader.Kill()
			h.processed(keys * n * 3 / 4)
			c.Start(leader)
		}
	}
	h.processed(keys * each)
}

// processed waits until so many records were processed.
func (h *history) processed(n int) {
	h.t.Helper()
	again := time.NewTicker(10 * time.Millisecond)
	defer again.Stop()
	for late := time.After(harness.Timeout); ; {
		total := 0
		h.mu.Lock()
		for _, done := range h.done {
			total += done
		}
		h.mu.Unlock()
		if total >= n {
			return
		}
		select {
		case <-again.C:
		case <-late:
			h.t.Fatalf("%d of %d records were processed within %v", total, n, harness.Timeout)
		}
	}
}
