//go:build sim

package sim

import (
	"fmt"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// The node must not panic if it acks a record of a stream that it has just deleted.
func TestAckDuringStreamDeletion(t *testing.T) {
	w := newCluster(t, 1)
	c, operator := w.connect(), w.connect()
	for i := range 12 {
		name := fmt.Sprint("s", i)
		w.create(&adminv1.Stream{Name: name})
		w.publishMore(c, name, 1, ledger{})
		time.AfterFunc(time.Duration(i)*w.syncTime/4, func() { _, _ = c.Publish(w.ctx, client.Message{Subject: name}) })
		w.ok(operator.DeleteStream(w.ctx, name, false), "delete")
	}
}

// A running queue has passed the records of a new filter, and a stopped group has not.
func TestLagAfterAddedFilter(t *testing.T) {
	const records = 1100 // the leader remembers a count of that size
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	c := w.connect()
	a := admin.New(c)
	defer a.Close()
	w.ok(a.CreateConsumer(w.ctx, admin.Consumer{Name: "stopped", Filters: []string{"a.x"}}), "create")
	go must(c.Queue(w.ctx, "running", "a.x")).Each(w.ctx, func(client.Delivery) error { return nil })
	for range records {
		w.ok(c.PublishAsync(w.ctx, client.Message{Subject: "a.y"}, nil), "publish")
	}
	w.ok(c.Flush(w.ctx), "flush")
	for name, want := range map[string]uint64{"stopped": records, "running": 0} {
		before := must(a.ConsumerLag(w.ctx, name)).Records
		w.ok(a.UpdateConsumer(w.ctx, admin.Consumer{Name: name, Filters: []string{"a.x", "a.y"}}), "update")
		time.Sleep(time.Second)
		if after := must(a.ConsumerLag(w.ctx, name)).Records; before != 0 || after != want {
			t.Errorf("the lag of %s changes from %d to %d, want from 0 to %d", name, before, after, want)
		}
	}
}
