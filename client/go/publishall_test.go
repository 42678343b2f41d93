package client

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// The messages travel as one batch of their own. A duplicate among them keeps all out, and the producer goes on.
func TestPublishAll(t *testing.T) {
	_, c, p, corr := publishing(t, WithMaxBatchBytes(1024))
	var o outcomes
	all := func(name string, messages ...Message) error {
		return c.PublishAllAsync(t.Context(), messages, Condition{}, o.of(name))
	}
	long, half := strings.Repeat("x", 2000), strings.Repeat("x", wire.MaxBatch/2)
	if err := all("large", named("a", half), message(half)); !errors.Is(err, ErrTooLarge) {
		t.Errorf("more than one batch holds: %v", err)
	}
	if all("none") == nil || all("twice", named("a", "1"), named("a", "2")) == nil {
		t.Error("the client takes no messages, or two with the same id")
	}
	if err := errors.Join(all("first", message("a"), message(long), message("c")), all("second", named("x", "d"), message("e"), named("y", "f")),
		c.PublishAsync(t.Context(), message("last"), o.of("last"))); err != nil {
		t.Fatal(err)
	}
	done := flush(t, c)
	p.publish().want(t, 1, "a", long, "c")
	p.publish().want(t, 4, "d", "e", "f").wantTerms(t, 0, "x", "", "y")
	p.publish().want(t, 7, "last")
	p.ack(corr, 1, 3, 41)
	p.duplicates(corr, 4, wire.Duplicate{Index: 2, Offset: 9})
	p.gap(corr, 7, 4)
	p.publish().want(t, 7, "last").wantTerms(t, 3)
	p.ack(corr, 7, 1, 44)
	wantFlushed(t, done)
	o.want(t, "first@41", "second@9", "last@44")
}

// PublishAll returns the answer, and Flush does not repeat its error.
func TestPublishAllWaits(t *testing.T) {
	_, c, p, corr := publishing(t)
	all := func(ctx context.Context) <-chan result[Ack] {
		return async(func() (Ack, error) { return c.PublishAll(ctx, message("a"), message("b")) })
	}
	refused := all(t.Context())
	p.publish().want(t, 1, "a", "b")
	p.send((&wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorOneBatch, Sequence: 1}).AppendTo(nil, corr))
	if r := wait(t, refused); !errors.Is(r.err, ErrDenied) {
		t.Errorf("%+v", r)
	}
	stored := all(t.Context())
	p.publish().want(t, 1, "a", "b")
	p.ack(corr, 1, 2, 41)
	if r := wait(t, stored); r.err != nil || r.value.Offset != 41 {
		t.Errorf("%+v", r)
	}
	wantFlushed(t, flush(t, c))
}

// If the context ends before the messages are sent, none of them is sent.
func TestPublishAllTakenBack(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	ctx, cancel := context.WithCancel(t.Context())
	all := async(func() (Ack, error) { return c.PublishAll(ctx, message("a"), message("b")) })
	p.metadata(orders(1))
	open := p.next(wire.OpOpen) // so the messages wait in the producer
	cancel()
	if r := wait(t, all); !errors.Is(r.err, context.Canceled) || errors.Is(r.err, ErrUnknownOutcome) {
		t.Errorf("%+v", r)
	}
	p.send((&wire.Opened{Producer: 7, LeaderEpoch: 1}).AppendTo(nil, open.Corr))
	next := async(func() (Ack, error) { return c.Publish(t.Context(), message("c")) })
	p.publish().want(t, 0, "c")
	p.ack(open.Corr, 0, 1, 40)
	if r := wait(t, next); r.err != nil {
		t.Error(r.err)
	}
}

// Different keys are refused also if they share a partition.
func TestPublishAllNeedsOneKey(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	messages := []Message{{Subject: "orders.new", Key: []byte("k")}, {Subject: "orders.new", Key: []byte("kk")}}
	for wire.PartitionOf("", messages[1].Key, 2) != wire.PartitionOf("", messages[0].Key, 2) {
		messages[1].Key = append(messages[1].Key, 'k')
	}
	all := async(func() (Ack, error) { return c.PublishAll(t.Context(), messages...) })
	n.accept("a:1").metadata(orders(2))
	if r := wait(t, all); !errors.Is(r.err, ErrMalformed) {
		t.Errorf("%+v", r)
	}
}
