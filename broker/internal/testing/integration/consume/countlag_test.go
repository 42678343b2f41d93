package consume_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// What a consumer has left is counted behind its filter, also when it has finished records out of order, and after the consumer and the stream
// have gone on.
func TestCountLeft(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p, publisher := ConnectConsumer(t, n), Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "orders"})
	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	wanted := func(offset uint64) bool { return offset%5 != 0 && offset%3 == 0 }
	publish := func(batches int) {
		t.Helper()
		first := uint64(part.Raft.HighWatermark())
		var all [][]Message
		for range batches {
			var of []Message
			for range 10 {
				subject := "orders.other"
				if wanted(first) {
					subject = "orders.paid"
				}
				of = append(of, Message{Subject: subject, Key: "", Value: "v"})
				first++
			}
			all = append(all, of)
		}
		publisher.Fill(st, 0, all...)
		for range 3 { // batches of one subject
			one := Message{Subject: "orders.other", Key: "", Value: "v"}
			if wanted(first) {
				one.Subject = "orders.paid"
			}
			publisher.Fill(st, 0, []Message{one})
			first++
		}
	}
	check := func(name string, finished ...uint64) {
		t.Helper()
		states, silent := n.Consumers.Consumers(t.Context(), name)
		if len(silent) != 0 || len(states) != 1 {
			t.Fatal(states, silent)
		}
		want := uint64(0)
		for o := range uint64(part.Raft.HighWatermark()) {
			done := o < finished[0]
			for _, f := range finished[1:] {
				done = done || f == o
			}
			if !done && (name == "all" || wanted(o)) {
				want++
			}
		}
		half := int64(consume.CountBytes / 2) // then it counts without reading all
		again := consume.Of(part).States(name)
		consume.Of(part).CountLag(again, false, &half, &half)
		if again[0].Left != want || again[0].AtMost {
			t.Errorf("%s has finished %v: %d records left (at most: %t), want %d", name, finished, again[0].Left, again[0].AtMost, want)
		}
		if s := states[0]; s.Left != want || s.AtMost || !s.Counted || (s.Oldest == 0) != (want == 0) {
			t.Errorf("%s has finished %v: %d records left (at most: %t, the oldest is of %d), want %d", name, finished, s.Left, s.AtMost, s.Oldest, want)
		}
	}
	publish(20)
	corr := p.Consume(st, 0, "reader", "a", Positions("orders.paid"))
	p.Owns(corr, wire.OwnershipGranted, 0)
	p.Consume(st, 0, "all", "a", Positions("orders", "orders.>"))
	check("reader", 0)
	check("all", 0)
	p.Reads(corr, 50)
	p.Answer(corr, st, 0, 0, 33, wire.OutcomeDone)
	p.Settled(1)
	check("reader", 33)
	publish(4)
	check("reader", 33)
	p.Answer(corr, st, 0, 33, 150, wire.OutcomeDone)
	p.Settled(2)
	check("reader", 150)
	corr = p.Consume(st, 0, "workers", "a", queueOf("orders.paid", "orders.due"))
	p.Delivered(corr, 10) // 3 6 9 12 18 21 24 27 33 36
	check("workers", 0)
	p.Answer(corr, st, 0, 6, 10, wire.OutcomeDone)
	p.Answer(corr, st, 0, 21, 22, wire.OutcomeDone)
	p.Settled(2)
	check("workers", 0, 6, 9, 21)

	// With little to read at a time, the first answers are upper limits.
	const coversAll = true // so it drops the cached count of each consumer that is not in the list
	consume.Of(part).CountLag(nil, coversAll, new(int64), new(int64))
	real, before := uint64(0), uint64(1<<62)
	for o := range uint64(part.Raft.HighWatermark()) {
		if o >= 150 && wanted(o) {
			real++
		}
	}
	for calls := 0; ; calls++ {
		budget := int64(1)
		states := consume.Of(part).States("reader")
		consume.Of(part).CountLag(states, false, &budget, &budget) // so little that it does not read for the size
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
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.Clock = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
	})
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
		states, silent := n.Consumers.Consumers(t.Context(), "workers")
		if len(silent) != 0 || states[0].Left != want || states[0].AtMost || states[0].Bytes == 0 || states[0].Bytes > 300 {
			t.Errorf("%+v, %v; want %d records", states, silent, want)
		}
		ahead.Add(int64(time.Hour))
	}
}
