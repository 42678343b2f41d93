package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// onDemand returns a worker that gets only the records that it asks for.
func onDemand(t *testing.T) (*peer, uint32, <-chan result[*Queue]) {
	t.Helper()
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Queue, error) { return c.Queue(t.Context(), "workers", "orders.>", OnDemand()) })
	p.metadata(orders(1))
	corr, q := p.consume()
	if q.Credit != 0 || q.MaxInFlight != defaultMaxInFlight {
		t.Errorf("CONSUME %+v", q)
	}
	p.asked(0) // the worker states its demand when it joins
	return p, corr, r
}

// asked waits for a CREDIT that asks for this number of records.
func (p *peer) asked(want uint32) {
	p.t.Helper()
	for {
		f := p.next(wire.OpCredit)
		var c wire.Credit
		if err := c.DecodeVersion(f.Body, f.Version); err != nil {
			p.t.Fatal(err)
		}
		if c.OnDemand {
			if c.Records != want {
				p.t.Fatalf("asked for %d records, want %d", c.Records, want)
			}
			return
		}
	}
}

func TestFetchOnDemand(t *testing.T) {
	p, corr, r := onDemand(t)
	q := wait(t, r).value
	if _, err := q.Fetch(t.Context(), 0, time.Second); err == nil {
		t.Error("Fetch of no records")
	}
	fetch := func(ctx context.Context, n int, wait time.Duration) <-chan result[[]Delivery] {
		return async(func() ([]Delivery, error) { return q.Fetch(ctx, n, wait) })
	}
	got := fetch(t.Context(), 3, time.Hour)
	p.asked(3)
	p.send(deliverFrame(corr, 1, 10, "a", "b"))
	p.send(deliverFrame(corr, 1, 12, "c"))
	if f := wait(t, got); f.err != nil || len(f.value) != 3 || string(f.value[2].Value) != "c" {
		t.Fatalf("%+v", f)
	}
	// The program stops waiting. A record that comes too late goes back at once.
	got = fetch(t.Context(), 3, time.Millisecond)
	p.asked(3)
	poll := p.await(wire.OpPoll) // the wait is too short for an answer
	p.send(poll.AppendTo(nil))
	if f := wait(t, got); f.err != nil || len(f.value) != 0 {
		t.Fatalf("%+v", f)
	}
	p.asked(0)
	p.send(deliverFrame(corr, 1, 13, "d"))
	p.wantConsumed("0/13+1 outcome 5")
	p.settle(corr, 1)
	// A frame can have more than the program still wants.
	got = fetch(t.Context(), 1, time.Hour)
	p.asked(1)
	p.send(deliverFrame(corr, 1, 13, "d", "e", "f"))
	if f := wait(t, got); f.err != nil || len(f.value) != 1 {
		t.Fatalf("%+v", f)
	}
	p.wantConsumed("0/14+2 outcome 5")
	p.settle(corr, 2)
	ctx, cancel := context.WithCancel(t.Context())
	got = fetch(ctx, 2, time.Hour)
	p.asked(2)
	p.send(deliverFrame(corr, 1, 14, "e"))
	eventually(t, "the record arrives", func() bool {
		q.m.mu.Lock()
		defer q.m.mu.Unlock()
		return q.wanted == 1
	})
	cancel()
	if f := wait(t, got); !errors.Is(f.err, context.Canceled) || len(f.value) != 1 {
		t.Fatalf("%+v", f)
	}
}
