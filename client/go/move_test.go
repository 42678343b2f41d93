package client

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// refuseOpen answers OPEN as a node does after the stream was deleted.
func (p *peer) refuseOpen() {
	p.t.Helper()
	p.fail(p.next(wire.OpOpen).Corr, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorEndsCorr, Message: "was deleted"})
}

// recreatedOrders returns the stream orders after it was created again, with another id.
func recreatedOrders(id uint64, partitions int) wire.StreamInfo {
	s := orders(partitions)
	s.ID = id
	return s
}

// refuseDeleted refuses batches as a node does after the stream was deleted.
func (p *peer) refuseDeleted(corr uint32, batches ...sent) {
	p.t.Helper()
	for _, b := range batches {
		p.fail(corr, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorOneBatch, Sequence: b.first, Message: "was deleted"})
	}
	p.next(wire.OpClose)
	p.refuseOpen()
}

// A stream is deleted while a producer uses it, and created again. The new stream gets the
// refused and the unsent records, in order, before the records that are published meanwhile.
func TestStreamRecreated(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t, WithMaxInFlightBatches(3))
	for _, v := range []string{"4", "5"} { // wait until the three are answered
		if err := c.PublishAsync(t.Context(), message(v), o.of(v)); err != nil {
			t.Fatal(err)
		}
	}
	done := flush(t, c)
	p.refuseDeleted(corr, batches[:]...)
	p.fail(p.next(wire.OpMetadata).Corr, wire.Error{Code: wire.CodeUnknownStream, Bits: wire.ErrorEndsCorr}) // there is no new stream yet
	late := async(func() (Ack, error) { return c.Publish(t.Context(), message("6")) })
	if m := p.metadata(recreatedOrders(8, 1)); m.Create || m.Name != "orders.new" {
		t.Errorf("METADATA %+v", m)
	}
	corr, opened := p.open(0)
	if opened.Stream != 8 {
		t.Fatalf("OPEN %+v", opened)
	}
	for i := range 5 {
		p.publish().want(t, uint64(i), fmt.Sprint(i+1))
		p.ack(corr, uint64(i), 1, uint64(i))
	}
	p.publish().want(t, 5, "6")
	p.ack(corr, 5, 1, 5)
	wantFlushed(t, done)
	o.want(t, "1@0", "2@1", "3@2", "4@3", "5@4")
	if got := wait(t, late); got.err != nil || got.value.Offset != 5 {
		t.Error(got)
	}
	if used := c.budget.used.Load(); used != 0 {
		t.Errorf("the budget still counts %d bytes", used)
	}
}

// A record fails if the deleted stream may have stored it, because sending it again could store it twice. The other records move.
func TestStreamRecreatedWithUnknownOutcome(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t)
	done := flush(t, c)
	p.fail(corr, wire.Error{Code: wire.CodeUnknownOutcome, Bits: wire.ErrorOneBatch | wire.ErrorRetriable, Sequence: 1})
	p.refuseDeleted(corr, batches[1:]...)
	p.metadata(recreatedOrders(8, 1))
	corr, _ = p.open(0)
	p.publish().want(t, 0, "2")
	p.publish().want(t, 1, "3")
	p.ack(corr, 0, 2, 0)
	if r := wait(t, done); !errors.Is(r.err, ErrUnknownOutcome) || !errors.Is(r.err, ErrUnknownStream) {
		t.Fatal(r.err)
	}
	o.want(t, "1:UNKNOWN_OUTCOME", "2@0", "3@1")
}

// The new stream is deleted too, with some of the records. The other records do not overtake them.
func TestStreamRecreatedTwice(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t)
	done := flush(t, c)
	p.refuseDeleted(corr, batches[:]...)
	p.metadata(recreatedOrders(8, 1))
	corr, _ = p.open(0)
	var again []sent
	for i := range 3 {
		again = append(again, p.publish().want(t, uint64(i), fmt.Sprint(i+1)))
	}
	p.refuseDeleted(corr, again...)
	p.metadata(recreatedOrders(9, 1))
	corr, _ = p.open(0)
	for i := range 3 {
		p.publish().want(t, uint64(i), fmt.Sprint(i+1))
	}
	p.ack(corr, 0, 3, 0)
	wantFlushed(t, done)
	o.want(t, "1@0", "2@1", "3@2")
}

// If the context of a Publish ends while there is no stream, a later stream does not get the record.
func TestTakeBackFromDeletedStream(t *testing.T) {
	_, c, p, corr := publishing(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r := startPublish(t, c, ctx, "1")
	p.refuseDeleted(corr, p.publish())
	f := p.next(wire.OpMetadata)
	cancel()
	wantTakenBack(t, r)
	p.send(topologyOf(recreatedOrders(8, 1)).AppendTo(nil, f.Corr, 0))
	r = startPublish(t, c, t.Context(), "2")
	corr, _ = p.open(0)
	p.publish().want(t, 0, "2")
	p.ack(corr, 0, 1, 0)
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
}

// Close ends the search for a stream, and the remaining records fail.
func TestCloseWhileStreamIsDeleted(t *testing.T) {
	_, c, p, corr, o, batches := publishThree(t)
	p.refuseDeleted(corr, batches[:]...)
	p.next(wire.OpMetadata) // without an answer
	c.Close()
	o.want(t, "1:"+ErrClosed.Error(), "2:"+ErrClosed.Error(), "3:"+ErrClosed.Error())
}
