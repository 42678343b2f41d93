package consume_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// finishOne uses the consumer "billing" until it has finished one record. It returns that record's offset, and the losses that it was told of.
func finishOne(ctx context.Context, t *testing.T, c *client.Client, kind wire.ConsumerKind, filter string) (offset uint64, told []string) {
	t.Helper()
	passable := func(err error) bool {
		if errors.Is(err, client.ErrOffsetRange) {
			told = append(told, err.Error())
		} else if err != nil {
			t.Fatal(err)
		}
		return err != nil
	}
	if kind == wire.KindQueue {
		q, err := c.Queue(ctx, "billing", filter)
		passable(err)
		for d, err := range q.All(ctx) {
			if !passable(err) {
				d.Ack()
				passable(errors.Join(q.Flush(ctx), q.Close()))
				return d.Offset, told
			}
		}
	}
	of, err := c.Consumer(ctx, "billing", filter)
	passable(err)
	for rec, err := range of.All(ctx) {
		if !passable(err) {
			passable(errors.Join(of.CommitAll(ctx), of.Close()))
			return rec.Offset, told
		}
	}
	return 0, nil
}

var bothKinds = map[string]wire.ConsumerKind{"positions": wire.KindPositions, "queue": wire.KindQueue}

// Retention passes a consumer that is stopped. The first program that reads is told, and the count stays.
func TestStoppedConsumerIsToldOfLossOnce(t *testing.T) {
	for name, kind := range bothKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			n := StartNode(t, dir)
			st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
			Publish(t, n, st, Values("orders", 20, "%d")...)
			ctx, c := goClient(t, n)
			finishOne(ctx, t, c, kind, ">")
			DeleteBelow(t, n, st.ID, 10)
			if lost := stateOf(n, st.ID, "billing").Lost; lost != 9 {
				t.Errorf("%d records are lost while nobody reads, want 9", lost)
			}

			// This program ends before it has read anything.
			var unread interface{ Close() error }
			var err error
			if kind == wire.KindQueue {
				unread, err = c.Queue(ctx, "billing", ">")
			} else {
				unread, err = c.Consumer(ctx, "billing", ">")
			}
			if err != nil {
				t.Fatal(err)
			}
			Eventually(t, "the consumer has passed the loss", func() bool { return stateOf(n, st.ID, "billing").Floor == 10 })
			_, _ = unread.Close(), c.Close()
			StopNode(t, n)

			n = StartNode(t, dir)
			ctx, c = goClient(t, n)
			if offset, told := finishOne(ctx, t, c, kind, ">"); offset != 10 || len(told) != 1 || !strings.Contains(told[0], "offsets 1 to 9 ") {
				t.Errorf("the program gets offset %d, and is told %q", offset, told)
			}
			if offset, told := finishOne(ctx, t, c, kind, ">"); offset != 11 || len(told) > 0 {
				t.Errorf("the next program gets offset %d, and is told %q", offset, told)
			}
			if s := stateOf(n, st.ID, "billing"); s.Lost != 9 || s.Processed != 3 {
				t.Errorf("%d records are lost and %d processed, want 9 and 3", s.Lost, s.Processed)
			}
		})
	}
}

// The same reaches a client of gRPC as a problem, before the next record.
func TestLogServiceTellsOfLoss(t *testing.T) {
	n := StartNode(t, t.TempDir())
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	Publish(t, n, st, Values("orders", 5, "%d")...)
	for name, kind := range bothKinds {
		PutConsumer(t, n, st.ID, name, wire.ConsumerConfig{Kind: kind, Filters: []string{"orders"}})
	}
	DeleteBelow(t, n, st.ID, 3)
	for _, first := range []*logv1.ConsumeStreamRequest{{Filter: "orders", Consumer: "positions"}, {Filter: "orders", Queue: "queue"}} {
		s := ConsumeStream(t, LogClient(t, n), first)
		if r, err := s.Recv(); err != nil || r.Problem.GetReason() != "OFFSET_RANGE" || !strings.Contains(r.Problem.Message, "offsets 0 to 2 ") {
			t.Fatalf("%v: %v, %v", first, r, err)
		}
		if got := Next(t, s, 1); got[0].Offset != 3 {
			t.Errorf("%v: then comes %v", first, got)
		}
	}
}

// Records that a running consumer has left out because of its filter are not lost when retention deletes them.
func TestFilteredRecordsAreNotLost(t *testing.T) {
	for name, kind := range bothKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := StartNode(t, t.TempDir())
			p := ConnectConsumer(t, n)
			st := p.StreamOf("orders")
			p.Consume(st, 0, "billing", "a", wire.ConsumerConfig{Kind: kind, Filters: []string{"orders.rare"}})
			Connect(t, n).Fill(st, 0, Values("orders.new", 20, "%d"))
			DeleteBelow(t, n, st.ID, 1)
			Eventually(t, "the consumer is past the records", func() bool {
				n.Consumers.ExpireConsumers(time.Now())
				return stateOf(n, st.ID, "billing").Floor == 20
			})
			before := stateOf(n, st.ID, "billing").Lost // retention may have been faster than the consumer
			DeleteBelow(t, n, st.ID, 20)
			if lost := stateOf(n, st.ID, "billing").Lost; lost != before || lost > 1 {
				t.Errorf("%d records are lost", lost)
			}
		})
	}
}

// A record that retention deletes before it becomes a dead letter counts as lost.
func TestRejectedRecordIsLost(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := ConnectConsumer(t, n)
	st := p.StreamOf("jobs")
	p.StreamOf("dead")
	p.Fill(st, 0, Values("jobs", 1, "%d"))
	config := queueOf("jobs")
	config.DeadLetter = "dead.jobs"
	corr := p.Consume(st, 0, "workers", "a", config)
	p.Delivered(corr, 1)
	DeleteBelow(t, n, st.ID, 1)
	p.Answer(corr, st, 0, 0, 1, wire.OutcomeReject)
	if e := p.Refused(wire.CodeOffsetRange); e.Bits != 0 || e.Value != 1 {
		t.Errorf("%+v", e)
	}
	Eventually(t, "the loss is stored", func() bool { s := stateOf(n, st.ID, "workers"); return s.Floor == 1 && s.Lost == 1 })
}

// natsBilling makes the stream orders with 20 records, and its durable consumer billing.
func natsBilling(t *testing.T, n *node.Node) (*NatsClient, *catalog.Stream) {
	t.Helper()
	st := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	Publish(t, n, st, Values("orders", 20, "%d")...)
	c := ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	c.Ask("$JS.API.CONSUMER.DURABLE.CREATE.orders.billing", `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit"}}`, new(NatsInfo))
	return c, st
}

// The next message of a NATS consumer names the sequences that retention has deleted, whether the consumer ran or not.
func TestNATSConsumerIsToldOfLossOnce(t *testing.T) {
	dir := t.TempDir()
	n := StartNode(t, dir, ServeNATS)
	c, st := natsBilling(t, n)
	next := func(want string) {
		t.Helper()
		if got := c.NextOfBilling(); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	next("0")
	DeleteBelow(t, n, st.ID, 5)
	next("NATS/1.0\r\nTidewire-Missed: 2-5\r\n\r\n5")
	next("6")
	_ = c.Close()
	StopNode(t, n)

	n = StartNode(t, dir, ServeNATS)
	DeleteBelow(t, n, st.ID, 10)
	c = ConnectNATS(t, n, "", nil)
	c.Expect("PONG")
	next("NATS/1.0\r\nTidewire-Missed: 8-10\r\n\r\n10")
	next("11")
	if lost := stateOf(n, st.ID, "orders.billing").Lost; lost != 7 {
		t.Errorf("%d records are lost, want 7", lost)
	}
}
