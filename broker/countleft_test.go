package broker

import (
	"sync/atomic"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// What a consumer has left is counted behind its filter, also when it has finished records out of order, and after the consumer and the stream
// have gone on.
func TestCountLeft(t *testing.T) {
	n := startNode(t, t.TempDir())
	p, publisher := connectConsumer(t, n), connect(t, n)
	st := p.create(wire.CreateStream{Name: "orders"})
	part := n.partitions.all()[partKey{st.ID, 0}]
	wanted := func(offset uint64) bool { return offset%5 != 0 && offset%3 == 0 }
	publish := func(batches int) {
		t.Helper()
		first := uint64(part.raft.HighWatermark())
		var all [][]message
		for range batches {
			var of []message
			for range 10 {
				subject := "orders.other"
				if wanted(first) {
					subject = "orders.paid"
				}
				of = append(of, message{subject, "", "v"})
				first++
			}
			all = append(all, of)
		}
		publisher.fill(st, 0, all...)
		for range 3 { // batches of one subject
			one := message{"orders.other", "", "v"}
			if wanted(first) {
				one.subject = "orders.paid"
			}
			publisher.fill(st, 0, []message{one})
			first++
		}
	}
	check := func(name string, finished ...uint64) {
		t.Helper()
		states, err := n.consumersHere(consumersRequest{Name: name})
		if err != nil || len(states) != 1 {
			t.Fatal(states, err)
		}
		want := uint64(0)
		for o := range uint64(part.raft.HighWatermark()) {
			done := o < finished[0]
			for _, f := range finished[1:] {
				done = done || f == o
			}
			if !done && (name == "all" || wanted(o)) {
				want++
			}
		}
		half := int64(countBytes / 2) // then it counts without reading all
		again := consumersOf(part).states(name)
		if consumersOf(part).countLeft(again, false, &half); again[0].Left != want || again[0].AtMost {
			t.Errorf("%s has finished %v: %d records left (at most: %t), want %d", name, finished, again[0].Left, again[0].AtMost, want)
		}
		if s := states[0]; s.Left != want || s.AtMost || !s.Counted || (s.Oldest == 0) != (want == 0) {
			t.Errorf("%s has finished %v: %d records left (at most: %t, the oldest is of %d), want %d", name, finished, s.Left, s.AtMost, s.Oldest, want)
		}
	}
	publish(20)
	corr := p.consume(st, 0, "reader", "a", positions("orders.paid"))
	p.owns(corr, wire.OwnershipGranted, 0)
	p.consume(st, 0, "all", "a", positions("orders", "orders.>"))
	check("reader", 0)
	check("all", 0)
	p.reads(corr, 50)
	p.answer(corr, st, 0, 0, 33, wire.OutcomeDone)
	p.settled(1)
	check("reader", 33)
	publish(4)
	check("reader", 33)
	p.answer(corr, st, 0, 33, 150, wire.OutcomeDone)
	p.settled(2)
	check("reader", 150)
	corr = p.consume(st, 0, "workers", "a", queueOf("orders.paid", "orders.due"))
	p.delivered(corr, 10) // 3 6 9 12 18 21 24 27 33 36
	check("workers", 0)
	p.answer(corr, st, 0, 6, 10, wire.OutcomeDone)
	p.answer(corr, st, 0, 21, 22, wire.OutcomeDone)
	p.settled(2)
	check("workers", 0, 6, 9, 21)

	// With little to read at a time, the first answers are upper limits.
	consumersOf(part).counts.known = nil
	real, before := uint64(0), uint64(1<<62)
	for o := range uint64(part.raft.HighWatermark()) {
		if o >= 150 && wanted(o) {
			real++
		}
	}
	for calls := 0; ; calls++ {
		budget := int64(1)
		states := consumersOf(part).states("reader")
		consumersOf(part).countLeft(states, false, &budget) // so little that it does not read for the size
		s := states[0]
		if s.Left < real || s.Left > before || !s.AtMost && s.Left != real || calls > 200 {
			t.Fatalf("call %d: %d left (at most: %t), %d are", calls, s.Left, s.AtMost, real)
		}
		if before = s.Left; !s.AtMost {
			if calls == 0 {
				t.Error("a budget of one byte was enough")
			}
			return
		}
	}
}

// Records that have expired do not count, and neither do the log's own entries in the size.
func TestCountLeftWithoutExpired(t *testing.T) {
	var ahead atomic.Int64
	n := startNode(t, t.TempDir(), func(c *Config) { c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) } })
	c, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, ttl := range []time.Duration{0, time.Minute, 0} {
		if _, err := c.Publish(t.Context(), client.Message{Subject: "jobs", Value: []byte("v"), TTL: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	q, err := c.Queue(t.Context(), "workers", "jobs", client.OnDemand())
	if err != nil {
		t.Fatal(err)
	}
	defer q.Close()
	for _, want := range []uint64{3, 2} {
		states, err := n.consumersHere(consumersRequest{Name: "workers"})
		if err != nil || states[0].Left != want || states[0].AtMost || states[0].Bytes == 0 || states[0].Bytes > 300 {
			t.Errorf("%+v, %v; want %d records", states, err, want)
		}
		ahead.Add(int64(time.Hour))
	}
}
