package consume_test

import (
	"fmt"
	"testing"
	"time"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
)

// Two workers ask for records of a queue with several partitions. Each gets at most what it asks for, and the other one gets all the rest.
func TestWorkersFetch(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	ctx := t.Context()
	queue := func() (*client.Client, *client.Queue) {
		t.Helper()
		c, err := client.Connect(ctx, n.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		if _, err := c.Stream(ctx, "jobs"); err != nil {
			if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "jobs", Partitions: 3}); err != nil {
				t.Fatal(err)
			}
		}
		q, err := c.Queue(ctx, "workers", "jobs.>", client.OnDemand())
		if err != nil {
			t.Fatal(err)
		}
		return c, q
	}
	c, a := queue()
	_, b := queue()
	const records = 40
	seen := map[string]bool{}
	note := func(got []client.Delivery, err error) int {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range got {
			if seen[string(d.Value)] || d.Deliveries != 1 {
				t.Errorf("%s was delivered before, or counts as delivery %d", d.Value, d.Deliveries)
			}
			seen[string(d.Value)] = true
			d.Ack()
		}
		return len(got)
	}
	for i := range records {
		if _, err := c.Publish(ctx, client.Message{Subject: fmt.Sprint("jobs.", i), Value: fmt.Append(nil, i)}); err != nil {
			t.Fatal(err)
		}
	}
	for left := records; left > 0; {
		for _, q := range []*client.Queue{a, b} {
			want := min(left, 1+left%7)
			if got := note(q.Fetch(ctx, want, 20*time.Second)); got != want {
				t.Fatalf("got %d of %d records", got, want)
			}
			left -= want
		}
	}
	if got := note(a.Fetch(ctx, 5, time.Millisecond)); got != 0 {
		t.Errorf("%d records came twice", got)
	}
	// Records go to the worker that asks, and not to the one that has stopped asking.
	if _, err := c.Publish(ctx, client.Message{Subject: "jobs.last", Value: []byte("last")}); err != nil {
		t.Fatal(err)
	}
	for d, err := range b.All(ctx) {
		if note([]client.Delivery{d}, err); string(d.Value) != "last" {
			t.Errorf("got %s", d.Value)
		}
		break
	}
	if len(seen) != records+1 {
		t.Errorf("%d records", len(seen))
	}
}
