package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// outcomes collects the results that callbacks get.
type outcomes struct {
	mu  sync.Mutex
	got []string
}

func (o *outcomes) of(name string) func(Ack, error) {
	return func(a Ack, err error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		var e *Error
		switch {
		case err == nil:
			o.got = append(o.got, fmt.Sprintf("%s@%d", name, a.Offset))
		case errors.As(err, &e):
			s := name + ":" + e.Code.String()
			if e.Code != wire.CodeUnknownOutcome && errors.Is(err, ErrUnknownOutcome) {
				s += "?"
			}
			o.got = append(o.got, s)
		default:
			o.got = append(o.got, name+":"+err.Error())
		}
	}
}

func (o *outcomes) want(t *testing.T, says ...string) {
	t.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	if fmt.Sprint(o.got) != fmt.Sprint(says) {
		t.Fatalf("callbacks got %v, want %v", o.got, says)
	}
}

// publishThree publishes "1", "2" and "3" in batches of their own. They are in flight at the sequences 1 to 3.
func publishThree(t *testing.T, opts ...Option) (n *network, c *Client, p *peer, corr uint32, o *outcomes, batches [3]sent) {
	t.Helper()
	n, c, p, corr = publishing(t, append(opts, WithMaxBatchRecords(1))...)
	o = new(outcomes)
	for i := range 3 {
		v := fmt.Sprint(i + 1)
		if err := c.PublishAsync(t.Context(), message(v), o.of(v)); err != nil {
			t.Fatal(err)
		}
	}
	for i := range batches {
		batches[i] = p.publish().want(t, uint64(i+1), fmt.Sprint(i+1))
	}
	return n, c, p, corr, o, batches
}

func flush(t *testing.T, c *Client) <-chan result[int] {
	return async(func() (int, error) { return 0, c.Flush(t.Context()) })
}

func wantFlushed(t *testing.T, ch <-chan result[int]) {
	t.Helper()
	if r := wait(t, ch); r.err != nil {
		t.Fatal(r.err)
	}
}

// If a connection is lost with batches in flight, the client sends them again with the same
// producer id and bytes. It accepts the ack for a batch that was stored the first time.
func TestReconnectSendsAgain(t *testing.T) {
	n, c, p, corr, o, batches := publishThree(t)
	p.ack(corr, 1, 1, 41)
	done := flush(t, c)
	p.hangUp()

	p = n.accept("a:1")
	corr, opened := p.open(3) // the node stored "2", but its ACK was lost
	if opened.Producer != 99 || opened.Epoch != 1 || !opened.Idempotent {
		t.Fatalf("OPEN %+v", opened)
	}
	for _, b := range batches[1:] {
		if again := p.publish(); again.bytes != b.bytes {
			t.Fatalf("sent again with other bytes: sequence %d, %v", again.first, again.values)
		}
	}
	p.ack(corr, 2, 1, 42)
	p.ack(corr, 3, 1, 43)
	wantFlushed(t, done)
	o.want(t, "1@41", "2@42", "3@43")
}

// A connection that is lost before a batch is in flight costs only time.
func TestReconnectInEachState(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("x")) })
	p.next(wire.OpMetadata)
	p.hangUp()
	p = n.accept("a:1")
	p.metadata(orders(1))
	p.next(wire.OpOpen)
	p.hangUp()
	p = n.accept("a:1")
	p.metadata(orders(1)) // the client asks where the partition is now
	corr, _ := p.open(0)
	p.publish().want(t, 0, "x")
	p.ack(corr, 0, 1, 5)
	if got := wait(t, r); got.err != nil || got.value.Offset != 5 {
		t.Fatal(got)
	}
}

// Records that are published while there is no connection are sent when there is one.
func TestPublishWhileDisconnected(t *testing.T) {
	n := newNetwork(t, "a:1")
	states := make(chan State, 10)
	c := n.connect("a:1", WithStateFunc(func(s State, err error) {
		if (s == Disconnected) != (err != nil) {
			t.Errorf("%s with error %v", s, err)
		}
		states <- s
	}))
	if s := wait(t, states); s != Connected {
		t.Fatal(s)
	}
	p := n.accept("a:1")
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("x")) })
	p.metadata(orders(1))
	corr, _ := p.open(0)
	p.publish()
	p.ack(corr, 0, 1, 0)
	wait(t, r)
	n.setDown("a:1", true)
	p.hangUp()
	if s := wait(t, states); s != Disconnected {
		t.Fatal(s)
	}
	r = async(func() (Ack, error) { return c.Publish(t.Context(), message("y")) })
	n.setDown("a:1", false)
	p = n.accept("a:1")
	if s := wait(t, states); s != Reconnected {
		t.Fatal(s)
	}
	var f wire.Frame
	for f = wait(t, p.in); f.Op == wire.OpMetadata; f = wait(t, p.in) {
		p.send(topologyOf(orders(1)).AppendTo(nil, f.Corr, 0))
	}
	if f.Op != wire.OpOpen {
		t.Fatal(f.Op)
	}
	p.send((&wire.Opened{Producer: 99, Epoch: 1, NextSequence: 1}).AppendTo(nil, f.Corr))
	p.publish().want(t, 1, "y")
	p.ack(f.Corr, 1, 1, 1)
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
	c.Close()
	if s := wait(t, states); s != Closed {
		t.Fatal(s)
	}
}

func TestRefusedBatch(t *testing.T) {
	_, c, p, corr, o, _ := publishThree(t)
	done := flush(t, c)
	// The node refuses the second batch for good, and therefore the third one. The ACK of the first one comes last.
	p.fail(corr, wire.Error{Code: wire.CodeSubjectMismatch, Bits: wire.ErrorOneBatch, Sequence: 2, Message: "no"})
	p.fail(corr, wire.Error{Code: wire.CodeSequenceGap, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: 3, Value: 2})
	p.ack(corr, 1, 1, 41)
	p.publish().want(t, 2, "3") // with a new sequence
	p.ack(corr, 2, 1, 42)
	r := wait(t, done)
	var e *Error
	if !errors.As(r.err, &e) || e.Code != wire.CodeSubjectMismatch || !strings.Contains(r.err.Error(), "1 records") {
		t.Fatal(r.err)
	}
	o.want(t, "1@41", "2:SUBJECT_MISMATCH", "3@42")
	if err := c.Flush(t.Context()); err != nil {
		t.Fatal("Flush returns the same error again:", err)
	}
	again := async(func() (Ack, error) { return c.Publish(t.Context(), message("4")) })
	p.publish().want(t, 3, "4")
	p.ack(corr, 3, 1, 43)
	if r := wait(t, again); r.err != nil {
		t.Fatal(r.err)
	}
}

func TestOverloaded(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t)
	done := flush(t, c)
	p.fail(corr, wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: 1, RetryAfter: 5 * time.Millisecond})
	start := time.Now()
	p.fail(corr, wire.Error{Code: wire.CodeSequenceGap, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: 2, Value: 1})
	p.fail(corr, wire.Error{Code: wire.CodeSequenceGap, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: 3, Value: 1})
	for _, b := range batches {
		if again := p.publish(); again.bytes != b.bytes {
			t.Fatal("other bytes")
		}
	}
	if waited := time.Since(start); waited < 5*time.Millisecond {
		t.Errorf("sent again after %v, asked for 5 ms", waited)
	}
	p.ack(corr, 1, 3, 41)
	wantFlushed(t, done)
	o.want(t, "1@41", "2@42", "3@43")
}

// At the rate limit of a stream, the node would refuse all batches but one, so the client sends one at a time.
func TestThrottled(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t)
	done := flush(t, c)
	for _, b := range batches {
		p.fail(corr, wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorOneBatch | wire.ErrorRetriable | wire.ErrorHasAbout, Sequence: b.first,
			RetryAfter: time.Millisecond, Detail: wire.DetailRateLimit})
	}
	for i, b := range batches {
		if again := p.publish(); again.bytes != b.bytes {
			t.Fatal("other bytes")
		}
		if sent := c.Stats().Retries; sent != uint64(i+1) {
			t.Fatalf("%d batches were sent again before ack %d", sent, i+1)
		}
		p.ack(corr, b.first, 1, uint64(41+i))
	}
	wantFlushed(t, done)
	o.want(t, "1@41", "2@42", "3@43")
}

// A call that stops waiting names a rate limit only if that has delayed its own partition.
func TestTimeoutNamesOwnRefusal(t *testing.T) {
	_, c, p, corr := publishing(t)
	giveUp := func(subject string, answer func()) *Error {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		r := async(func() (Ack, error) { return c.Publish(ctx, Message{Subject: subject}) })
		answer()
		cancel()
		e, is := errors.AsType[*Error](wait(t, r).err)
		if !is || e.Code != wire.CodeUnknownOutcome {
			t.Fatalf("%s: %v", subject, e)
		}
		return e
	}
	if err := c.Throttled(); err != nil {
		t.Fatal(err)
	}
	limited := giveUp("orders.new", func() {
		p.fail(corr, wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorOneBatch | wire.ErrorRetriable | wire.ErrorHasAbout, Sequence: p.publish().first,
			RetryAfter: time.Millisecond, Detail: wire.DetailRateLimit, Message: "orders is at its limit"})
		p.publish()
	})
	if limited.Detail != wire.DetailRateLimit || !strings.Contains(limited.Message, "orders is at its limit") {
		t.Errorf("the limited stream: %v", limited)
	}
	other := giveUp("clicks", func() {
		clicks := orders(1)
		clicks.ID, clicks.Name, clicks.Subjects = clicks.ID+1, "clicks", []string{"clicks"}
		p.metadata(clicks)
		p.open(0)
		p.publish()
	})
	if other.Detail != "" || strings.Contains(other.Message, "limit") {
		t.Errorf("another stream: %v", other)
	}
	if err := c.Throttled(); !errors.Is(err, ErrOverloaded) || !strings.Contains(err.Error(), "orders is at its limit") {
		t.Errorf("Throttled: %v", err)
	}
}

func TestUnknownOutcomeIsSentAgain(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t)
	done := flush(t, c)
	p.ack(corr, 1, 1, 41)
	for _, b := range batches[1:] {
		p.fail(corr, wire.Error{Code: wire.CodeUnknownOutcome, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: b.first})
	}
	for _, b := range batches[1:] {
		if again := p.publish(); again.bytes != b.bytes {
			t.Fatal("other bytes")
		}
	}
	p.ack(corr, 2, 2, 42)
	wantFlushed(t, done)
	o.want(t, "1@41", "2@42", "3@43")
}

// The node may acknowledge later batches while the result of an earlier one is unknown.
// The earlier batch keeps its sequence, because it could otherwise be stored twice.
func TestUnknownOutcomeBeforeAcks(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t)
	done := flush(t, c)
	p.fail(corr, wire.Error{Code: wire.CodeUnknownOutcome, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: 1})
	p.ack(corr, 2, 2, 42)
	if again := p.publish(); again.bytes != batches[0].bytes {
		t.Fatalf("other bytes: sequence %d", again.first)
	}
	p.ack(corr, 1, 1, 41)
	wantFlushed(t, done)
	o.want(t, "1@41", "2@42", "3@43")
}

// If a deleted stream is back when the producer opens a new session, the
// stream gets all refused batches. If it is still deleted, they fail.
func TestDeletedStreamComesBack(t *testing.T) {
	unknown := wire.Error{Code: wire.CodeUnknownStream, Message: "was deleted"}
	for name, back := range map[string]bool{"back": true, "gone": false} {
		t.Run(name, func(t *testing.T) {
			_, c, p, corr := publishing(t)
			r := async(func() (Ack, error) { return c.Publish(t.Context(), message("1")) })
			p.publish().want(t, 1, "1")
			one := unknown
			one.Bits, one.Sequence = wire.ErrorOneBatch, 1
			p.fail(corr, one)
			p.next(wire.OpClose)
			if !back {
				gone := unknown
				gone.Bits = wire.ErrorEndsCorr
				p.fail(p.next(wire.OpOpen).Corr, gone)
				for range findStreamAttempts + 1 {
					p.fail(p.next(wire.OpMetadata).Corr, gone)
				}
				if got := wait(t, r); !errors.Is(got.err, ErrUnknownStream) || errors.Is(got.err, ErrUnknownOutcome) {
					t.Fatal(got.err)
				}
				return
			}
			corr, _ = p.open(1)
			p.publish().want(t, 1, "1")
			p.ack(corr, 1, 1, 41)
			if got := wait(t, r); got.err != nil || got.value.Offset != 41 {
				t.Fatal(got)
			}
		})
	}
}

// The leader of the partition moves to node b while batches are in flight.
func TestNotLeader(t *testing.T) {
	for _, whole := range []bool{false, true} {
		t.Run(fmt.Sprintf("producer=%t", whole), func(t *testing.T) {
			n, c, p, corr, o, batches := publishThree(t)
			done := flush(t, c)
			notLeader := wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable, Leader: "b:1"}
			if whole {
				notLeader.Bits |= wire.ErrorEndsCorr
				p.fail(corr, notLeader)
			} else {
				for _, b := range batches {
					notLeader.Bits |= wire.ErrorOneBatch
					notLeader.Sequence = b.first
					p.fail(corr, notLeader)
				}
				p.send(wire.AppendEmpty(nil, wire.OpOK, p.next(wire.OpClose).Corr))
			}
			b := n.accept("b:1")
			corr, opened := b.open(1)
			if opened.Producer != 99 {
				t.Fatalf("OPEN %+v", opened)
			}
			for _, sent := range batches {
				if again := b.publish(); again.bytes != sent.bytes {
					t.Fatal("other bytes")
				}
			}
			b.ack(corr, 1, 3, 41)
			wantFlushed(t, done)
			o.want(t, "1@41", "2@42", "3@43")

			// The leader dies. Node a says that it leads the partition now.
			r := async(func() (Ack, error) { return c.Publish(t.Context(), message("4")) })
			b.publish().want(t, 4, "4")
			n.setDown("b:1", true)
			b.hangUp()
			for f := wait(t, p.in); ; f = wait(t, p.in) {
				if f.Op == wire.OpMetadata {
					p.send(topologyOf(orders(1)).AppendTo(nil, f.Corr, 0))
					continue
				}
				p.send((&wire.Opened{Producer: 99, Epoch: 1, NextSequence: 4}).AppendTo(nil, f.Corr))
				p.publish().want(t, 4, "4")
				p.ack(f.Corr, 4, 1, 44)
				break
			}
			if got := wait(t, r); got.err != nil {
				t.Fatal(got.err)
			}
		})
	}
}

// METADATA names another node as the leader from the start.
func TestLeaderElsewhere(t *testing.T) {
	n := newNetwork(t, "a:1", "b:1")
	c := n.connect("a:1")
	a := n.accept("a:1")
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("x")) })
	s := orders(1)
	s.Partitions[0].Leader = 2
	a.metadata(s)
	b := n.accept("b:1")
	corr, _ := b.open(0)
	b.publish()
	b.ack(corr, 0, 1, 9)
	if got := wait(t, r); got.err != nil || got.value.Offset != 9 {
		t.Fatal(got)
	}
}

func TestStaleMap(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("x")) })
	p.metadata(orders(1))
	f := p.next(wire.OpOpen)
	p.fail(f.Corr, wire.Error{Code: wire.CodeStaleMap, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr, Value: 2})
	grown := orders(2)
	grown.MapVersion = 2
	p.metadata(grown)
	corr, o := p.open(0)
	if o.MapVersion != 2 || o.Partition != 0 {
		t.Fatalf("OPEN %+v", o)
	}
	p.publish().want(t, 0, "x")
	p.ack(corr, 0, 1, 0)
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
}

// The node forgets the producer while the connection is lost. Nobody knows whether the batches in flight
// are stored, so their callbacks get this error. The client sends the other records with a new producer id.
func TestProducerExpired(t *testing.T) {
	for _, how := range []string{"error", "sequence", "batch"} {
		t.Run(how, func(t *testing.T) {
			n, c, p, _, o, batches := publishThree(t, WithMaxInFlightBatches(3))
			c.PublishAsync(t.Context(), message("4"), o.of("4"))
			done := flush(t, c)
			n.setDown("b:1", true)
			p.hangUp()
			p = n.accept("a:1")
			switch how {
			case "error":
				f := p.next(wire.OpOpen)
				p.fail(f.Corr, wire.Error{Code: wire.CodeProducerExpired, Bits: wire.ErrorEndsCorr})
				p.metadata(orders(1))
			case "sequence":
				p.open(0)
				p.next(wire.OpClose)
				p.metadata(orders(1))
			case "batch":
				corr, _ := p.open(1)
				for _, b := range batches {
					p.publish()
					p.fail(corr, wire.Error{Code: wire.CodeProducerExpired, Bits: wire.ErrorOneBatch, Sequence: b.first})
				}
				p.next(wire.OpClose)
			}
			corr, opened := p.open(0)
			if opened.Producer != 0 {
				t.Fatalf("OPEN %+v", opened)
			}
			p.publish().want(t, 0, "4")
			p.ack(corr, 0, 1, 44)
			if r := wait(t, done); !errors.Is(r.err, ErrProducerExpired) || !errors.Is(r.err, ErrUnknownOutcome) {
				t.Fatal(r.err)
			}
			o.want(t, "1:PRODUCER_EXPIRED?", "2:PRODUCER_EXPIRED?", "3:PRODUCER_EXPIRED?", "4@44")
		})
	}
}

// A batch that may be stored is refused for good when the client sends it again. The next batch
// must not use its sequence, because the node would then answer with the offset of the first batch.
func TestRefusedWhenSentAgain(t *testing.T) {
	n, c, p, _ := publishing(t, WithMaxBatchRecords(1), WithMaxInFlightBatches(1))
	o := new(outcomes)
	c.PublishAsync(t.Context(), message("1"), o.of("1"))
	c.PublishAsync(t.Context(), message("2"), o.of("2"))
	done := flush(t, c)
	p.publish().want(t, 1, "1")
	p.hangUp()
	p = n.accept("a:1")
	corr, _ := p.open(1)
	p.publish().want(t, 1, "1")
	p.fail(corr, wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorOneBatch, Sequence: 1})
	p.next(wire.OpClose)
	corr, opened := p.open(0)
	if opened.Producer != 0 {
		t.Fatalf("OPEN %+v", opened)
	}
	p.publish().want(t, 0, "2")
	p.ack(corr, 0, 1, 44)
	if r := wait(t, done); !errors.Is(r.err, ErrDenied) || !errors.Is(r.err, ErrUnknownOutcome) {
		t.Fatal(r.err)
	}
	o.want(t, "1:DENIED?", "2@44")
}

func TestWithoutIdempotence(t *testing.T) {
	n, c, p, _, o, _ := publishThree(t, WithoutIdempotence())
	done := flush(t, c)
	p.hangUp()
	if r := wait(t, done); !errors.Is(r.err, ErrUnknownOutcome) {
		t.Fatal(r.err)
	}
	o.want(t, "1:UNKNOWN_OUTCOME", "2:UNKNOWN_OUTCOME", "3:UNKNOWN_OUTCOME")
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("4")) })
	p = n.accept("a:1")
	corr, opened := p.open(0)
	if opened.Idempotent || opened.Producer != 0 {
		t.Fatalf("OPEN %+v", opened)
	}
	s := p.publish()
	p.ack(corr, s.first, 1, 44)
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
}

// The client keeps no route to a stream that it has forgotten, because it would follow that route for ever.
func TestNoRouteToForgottenStream(t *testing.T) {
	c := newNetwork(t, "a:1").connect("a:1")
	c.topology.learn(topologyOf(orders(1)))
	c.topology.forget(7)
	if r := c.topology.add("orders.new", 7); r != nil {
		t.Errorf("there is a route to a deleted stream: %+v", r)
	}
	if r, _ := c.topology.cached("orders.new"); r != nil {
		t.Errorf("the route is still cached: %+v", r)
	}
}

// The stream is deleted, and another stream captures the subject.
func TestStreamReplaced(t *testing.T) {
	_, c, p, corr := publishing(t)
	r := async(func() (Ack, error) { return c.Publish(t.Context(), message("x")) })
	p.publish()
	p.fail(corr, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorEndsCorr, Message: "deleted"})
	if got := wait(t, r); !errors.Is(got.err, ErrUnknownStream) {
		t.Fatal(got.err)
	}
	r = async(func() (Ack, error) { return c.Publish(t.Context(), message("y")) })
	s := orders(1)
	s.ID = 8
	p.metadata(s)
	corr, o := p.open(0)
	if o.Stream != 8 {
		t.Fatalf("OPEN %+v", o)
	}
	p.publish().want(t, 0, "y")
	p.ack(corr, 0, 1, 0)
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
}

// After a stream is deleted, neither the client nor the node keeps a producer for it.
func TestDeletedStreamIsReleased(t *testing.T) {
	_, c, p, corr := publishing(t)
	deleted := async(func() (int, error) { return 0, c.DeleteStream(t.Context(), "orders", true) })
	p.send(wire.AppendEmpty(nil, wire.OpOK, p.next(wire.OpDelete).Corr))
	if got := wait(t, deleted); got.err != nil {
		t.Fatal(got.err)
	}
	if f := p.next(wire.OpClose); f.Corr != corr {
		t.Errorf("CLOSE on %d, want %d", f.Corr, corr)
	}
	eventually(t, "the client has no producer", func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return len(c.producers) == 0
	})
}

// Flush waits for a producer whose stream was deleted until all of its records have failed.
func TestFlushWhileStreamIsDeleted(t *testing.T) {
	_, c, p, corr := publishing(t)
	c.PublishAsync(t.Context(), message("x"), nil)
	p.publish()
	c.mu.Lock()
	var known *producer
	for known = range c.producers {
	}
	c.mu.Unlock()
	c.failures.mu.Lock() // the records cannot fail completely before this is unlocked
	goOn := sync.OnceFunc(c.failures.mu.Unlock)
	defer goOn()
	p.fail(corr, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorEndsCorr, Message: "deleted"})
	eventually(t, "its records fail", func() bool { return known.stream.deleted.Load() && !known.mu.TryLock() })
	c.mu.Lock()
	_, found := c.producers[known]
	c.mu.Unlock()
	goOn()
	if !found {
		t.Error("Flush would not wait for records that are about to fail")
	}
	if err := c.Flush(t.Context()); !errors.Is(err, ErrUnknownStream) {
		t.Errorf("Flush: %v", err)
	}
}

// If OPEN is refused for good, the queued records fail. The next record tries again.
func TestOpenDenied(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	for i := range 2 {
		r := async(func() (Ack, error) { return c.Publish(t.Context(), message("x")) })
		if i == 0 {
			p.metadata(orders(1))
		}
		f := p.next(wire.OpOpen)
		p.fail(f.Corr, wire.Error{Code: wire.CodeDenied, Bits: wire.ErrorEndsCorr, Message: "no"})
		if got := wait(t, r); !errors.Is(got.err, ErrDenied) || errors.Is(got.err, ErrUnknownOutcome) {
			t.Fatal(got.err)
		}
	}
	// An OPEN before the record is queued could be refused too early to fail it.
	c.mu.Lock()
	var known *producer
	for known = range c.producers {
	}
	c.mu.Unlock()
	eventually(t, "the attempt ends", func() bool { return known.stall.Load() == nil })
	if err := known.reserve(t.Context(), nil, 1, 1); err != nil || known.stall.Load() != nil {
		t.Errorf("the producer opens a session without a record: %v", err)
	}
}
