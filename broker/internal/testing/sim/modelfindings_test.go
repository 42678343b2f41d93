//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/client/go/admin"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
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

// While Close waits for the node of b, the member learns that it has lost its place in a, and its loop gets that record again.
func TestCloseReportsALostCommit(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	w.create(&adminv1.Stream{Name: "b", Replicas: 1})
	c, got := w.connect(client.WithCloseTimeout(time.Minute)), 0
	host, ofA, ofB := w.clients[len(w.clients)-1], w.leader("a"), w.leader("b")
	member := must(c.Consumer(w.ctx, "g", "a", client.MoreFilters("b")))
	go member.Each(w.ctx, func(client.Record) error {
		if got++; got > 2 {
			<-w.ctx.Done()
		}
		return nil
	})
	must(c.Publish(w.ctx, client.Message{Subject: "a"}))
	must(c.Publish(w.ctx, client.Message{Subject: "b"}))
	w.catch("both records", time.Second, time.Millisecond, func() bool { return got == 2 })
	ofB.kill()
	w.net.Cut(host.IP, ofA.ip)

	other := must(w.connect().Consumer(w.ctx, "g", "a", client.MoreFilters("b"), client.ManualCommit()))
	for range other.All(w.ctx) {
		break
	}
	w.ok(other.Close(), "close")

	closed := make(chan error)
	go func() { closed <- member.Close() }()
	w.net.Heal()
	w.until("the redelivery", func() bool { return got == 3 })
	w.heal()
	if err := <-closed; !errors.Is(err, client.ErrUnknownOutcome) {
		t.Errorf("Close: %v, but the record of a is not committed", err)
	}
}

func TestCommitLearnsOfADeletedStream(t *testing.T) {
	w := newCluster(t, 1)
	w.create(&adminv1.Stream{Name: "a"})
	operator := w.connect()
	must(operator.Publish(w.ctx, client.Message{Subject: "a"}))
	member := must(w.connect().Consumer(w.ctx, "g", "a", client.ManualCommit()))
	for range member.All(w.ctx) {
		break
	}
	w.net.Cut(w.clients[len(w.clients)-1].IP, w.machines[0].ip)
	time.AfterFunc(time.Second, func() { w.ok(operator.DeleteStream(w.ctx, "a", false), "delete") })
	if err := member.CommitAll(w.ctx); !errors.Is(err, client.ErrNotHeld) || !strings.Contains(err.Error(), "was deleted") {
		t.Errorf("CommitAll: %v", err)
	}
}

// The member's node has not heard that the only matching stream is deleted.
func TestFirstJoinAtANodeThatKnowsADeletedStream(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	if w.leader("a").id != 1 {
		w.placeOn("a", 1)
	}
	c, cat := w.connectOnlyTo(w.machines[2]), w.machines[0].node().Catalog
	for _, other := range w.machines[:2] {
		w.net.Cut(other.ip, w.machines[2].ip)
	}
	must(cat.PurgeStream(w.ctx, cat.State().Stream("a").ID, catalog.WithForce()))
	w.ok(must(c.Consumer(w.ctx, "g", "a.>")).Close(), "close")
	if w.consumerIDs("g") == nil {
		t.Error("the join has created no consumer")
	}
}

// The member's node has not heard of the stream yet.
func TestFirstJoinAtANodeThatIsBehind(t *testing.T) {
	w := newCluster(t, 3)
	c := w.connect()
	for i, m := range w.machines { // one of them has the client's main connection
		name := fmt.Sprint("s", i)
		m.isolate()
		w.until("a stream", func() bool {
			ctx, cancel := context.WithTimeout(w.ctx, time.Second)
			defer cancel()
			other := w.machines[(i+1)%3].node()
			_, _ = other.Engine.As(auth.Identity{}).CreateStream(ctx, catalog.StreamSpec{Name: name}, false)
			return other.Catalog.State().Stream(name) != nil
		})
		w.heal()
		w.ok(must(c.Consumer(w.ctx, name, name)).Close(), "close")
		w.await("unsettled", patience, w.settled)
		w.until("the consumer", func() bool { return m.node().Catalog.State().Consumers.Named(name) != nil })
	}
}
