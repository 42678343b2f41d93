package client

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// deliverFrame encodes one DELIVER of partition 0 with one batch.
func deliverFrame(corr uint32, deliveries uint32, base uint64, values ...string) []byte {
	end := base + uint64(len(values))
	h := wire.DeliverHeader{Deliveries: deliveries, Records: wire.RecordsHeader{Stream: 7, HighWatermark: end, First: base, Next: end}}
	dst, at := wire.BeginDeliver(nil, corr, &h)
	run := wire.Run{Base: base, Epoch: 3, Time: 5000, Batches: newBatch(values...)}
	return wire.EndRecords(run.AppendTo(dst), at)
}

// queue returns a worker of the queue workers.
func queue(t *testing.T, opts ...QueueOption) (*network, *Queue, *peer, uint32) {
	t.Helper()
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Queue, error) { return c.Queue(t.Context(), "workers", "orders.>", opts...) })
	p.metadata(orders(1))
	corr, q := p.consume()
	if q.Config.Kind != wire.KindQueue || q.MaxInFlight != 1 {
		t.Errorf("CONSUME %+v", q)
	}
	got := wait(t, r)
	if got.err != nil {
		t.Fatal(got.err)
	}
	return n, got.value, p, corr
}

// take returns the next n records of the queue.
func take(t *testing.T, q *Queue, n int) (all []Delivery) {
	t.Helper()
	for len(all) < n {
		d, _, err := q.next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, d)
	}
	return all
}

// Answers about records that follow each other travel together.
func TestQueueAnswers(t *testing.T) {
	_, q, p, corr := queue(t)
	q.m.mu.Lock()
	q.holdLimit = 100
	q.m.mu.Unlock()
	p.send(deliverFrame(corr, 1, 10, "0", "1", "2", "3", "4", "5", "6", "7"))
	all := take(t, q, 8)
	if d := all[3]; string(d.Value) != "3" || d.Offset != 13 || d.Deliveries != 1 || d.Stream != "orders" {
		t.Errorf("%+v", d)
	}
	all[0].Ack()
	p.wantConsumed("0/10+1")
	for _, i := range []int{3, 1, 2, 5, 2} {
		all[i].Ack()
	}
	all[4].Nak(time.Millisecond / 2)
	all[6].Reject("no such customer")
	all[7].Extend(0)
	p.wantConsumed("0/14+1 outcome 2 1ms", "0/16+1 outcome 3 no such customer", "0/17+1 outcome 4")
	p.settle(corr, 4)
	p.wantConsumed("0/11+3", "0/15+1")
	flushed := async(func() (bool, error) { return true, q.Flush(t.Context()) })
	p.fail(corr, wire.Error{Code: wire.CodeNotHeld, Value: 6})
	p.settle(corr, 6)
	if err := wait(t, flushed).err; !errors.Is(err, ErrNotHeld) {
		t.Errorf("an answer that came too late: %v", err)
	}
	if err := q.Flush(t.Context()); err != nil {
		t.Error(err)
	}
	go q.Close()
	p.await(wire.OpUnsub)
}

// Close waits until the node knows that the worker has left, because the program may end after it. A lost connection ends the wait.
func TestQueueCloseWaitsForNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, q, p, _ := queue(t)
		q.m.c.cfg.closeTimeout = time.Minute
		p.silent.Store(true)
		began := time.Now() // in the bubble, time passes only while all wait
		closed := async(func() (bool, error) { return true, q.Close() })
		p.await(wire.OpUnsub)
		if synctest.Wait(); len(closed) > 0 {
			t.Fatal("Close has returned before the node answered")
		}
		p.hangUp()
		if err := wait(t, closed).err; err != nil || time.Since(began) > 0 {
			t.Errorf("Close returns %v after %v", err, time.Since(began))
		}
	})
}

// When a record comes again, the client says that the program begins with it, before the program has it. It does not matter if the node refuses that.
func TestQueueSaysThatItBegins(t *testing.T) {
	_, q, p, corr := queue(t)
	p.send(deliverFrame(corr, 2, 10, "a", "b"))
	d := take(t, q, 1)[0]
	p.wantConsumed("0/10+1 outcome 6")
	p.fail(corr, wire.Error{Code: wire.CodeNotHeld, Value: 1})
	p.settle(corr, 1)
	d.Ack()
	p.wantConsumed("0/10+1")
	p.settle(corr, 2)
	if err := q.Flush(t.Context()); err != nil {
		t.Error(err)
	}
}

// A program may answer again, for example with defer. The node does not learn of it.
func TestQueueFirstAnswerCounts(t *testing.T) {
	_, q, p, corr := queue(t)
	p.send(deliverFrame(corr, 1, 0, "a", "b"))
	all := take(t, q, 2)
	all[0].Extend(0)
	all[0].Ack()
	all[0].Nak(0)
	all[0].Extend(0)
	all[0].Ack()
	all[1].Reject("bad")
	all[1].Ack()
	p.wantConsumed("0/0+1 outcome 4", "0/0+1", "0/1+1 outcome 3 bad")
	p.settle(corr, 3)
	if err := q.Flush(t.Context()); err != nil {
		t.Error(err)
	}
}

// A record that was done before the connection was lost does not reach the program again.
func TestQueueRepeatsAnswers(t *testing.T) {
	n, q, p, corr := queue(t)
	p.send(deliverFrame(corr, 1, 0, "a", "b", "c"))
	all := take(t, q, 2)
	all[0].Ack()
	p.wantConsumed("0/0+1")
	p.hangUp()
	p = n.accept("a:1")
	corr, _ = p.consume()
	p.send(deliverFrame(corr, 1, 0, "a", "b", "c")) // only this shows that the offsets have the same records
	p.wantConsumed("0/0+1")
	p.fail(corr, wire.Error{Code: wire.CodeNotHeld, Value: 1})
	p.settle(corr, 1)
	all[1].Ack() // from the old connection
	p.wantConsumed("0/1+1")
	if d := take(t, q, 1)[0]; string(d.Value) != "c" {
		t.Errorf("got %s", d.Value)
	}
}

// keyedFrame encodes one DELIVER of a record with a key.
func keyedFrame(t *testing.T, corr, deliveries uint32, offset uint64, value string) []byte {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	if err := b.Append("orders.new", []byte("anna"), []byte(value), nil, 0); err != nil {
		t.Fatal(err)
	}
	h := wire.DeliverHeader{Deliveries: deliveries, Records: wire.RecordsHeader{Stream: 7, HighWatermark: offset + 1, First: offset, Next: offset + 1}}
	dst, at := wire.BeginDeliver(nil, corr, &h)
	run := wire.Run{Base: offset, Epoch: 3, Batches: b.Finish(0, false)}
	return wire.EndRecords(run.AppendTo(dst), at)
}

// The program answers late, and the record is on its way again. That copy must not follow the next record of the key, which another worker may have.
func TestQueueDropsCopyOfAcknowledgedRecord(t *testing.T) {
	_, q, p, corr := queue(t)
	p.send(keyedFrame(t, corr, 1, 0, "old"))
	slow := take(t, q, 1)[0]
	p.send(keyedFrame(t, corr, 2, 0, "old"))
	slow.Ack()
	p.send(deliverFrame(corr, 1, 2, "other"))
	if d := take(t, q, 1)[0]; string(d.Value) != "other" {
		t.Errorf("got %s", d.Value)
	}
}

// A record with a key reaches the program again, because an older one of the key may have come again to another program.
func TestQueueRepeatsRecordsWithKeys(t *testing.T) {
	n, q, p, corr := queue(t)
	p.send(keyedFrame(t, corr, 1, 1, "new"))
	take(t, q, 1)[0].Ack()
	p.wantConsumed("0/1+1")
	p.hangUp()
	p = n.accept("a:1")
	corr, _ = p.consume()
	p.send(keyedFrame(t, corr, 1, 1, "new"))
	p.send(deliverFrame(corr, 1, 2, "other"))
	d := take(t, q, 1)[0]
	d.Nak(0)
	if p.wantConsumed("0/1+1 outcome 2"); string(d.Value) != "new" {
		t.Errorf("got %s", d.Value)
	}
}

// The client asks for more records as long as the program takes them quickly, and returns those that wait for too long.
func TestQueueLimit(t *testing.T) {
	_, q, p, corr := queue(t, MaxInFlight(4), AckWait(400*time.Millisecond))
	limit := func() uint32 {
		for {
			f := p.next(wire.OpCredit)
			var c wire.Credit
			if err := c.DecodeVersion(f.Body, f.Version); err != nil {
				t.Fatal(err)
			}
			if c.MaxInFlight > 0 {
				return c.MaxInFlight
			}
		}
	}
	got := make(chan Delivery)
	go func() {
		for d, err := range q.All(t.Context()) {
			if err != nil {
				return
			}
			got <- d
		}
	}()
	p.send(deliverFrame(corr, 1, 0, "a"))
	wait(t, got) // the program takes the next one before it has answered this one
	if n := limit(); n != 2 {
		t.Fatalf("MaxInFlight %d", n)
	}
	p.send(deliverFrame(corr, 1, 1, "b", "c", "d")) // nobody takes c and d
	wait(t, got)
	for limit() != 1 { // this comes first, because it also says that the program is ready
	}
	if s := p.consumed(); s != "0/3+1 outcome 5" {
		t.Errorf("CONSUMED %s", s)
	}
	wait(t, got)
}

// A worker without options hands a prefetched record back before the stored ack wait is over.
func TestQueueUsesStoredAckWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, p, corr := queue(t)
		began := time.Now() // in the bubble, time passes only while all wait
		p.send(wire.Settings{AckWait: time.Second}.AppendTo(nil, corr))
		p.send(deliverFrame(corr, 1, 0, "a"))
		if p.wantConsumed("0/0+1 outcome 5"); time.Since(began) >= time.Second {
			t.Errorf("the record went back after %v", time.Since(began))
		}
	})
}

// Several goroutines share the records of one queue.
func TestQueueEach(t *testing.T) {
	_, q, p, corr := queue(t)
	got := make(chan string)
	for range 3 {
		go q.Each(t.Context(), func(d Delivery) error {
			got <- string(d.Value)
			if string(d.Value) == "b" {
				return errors.New("bad")
			}
			return nil
		})
	}
	p.send(deliverFrame(corr, 1, 0, "a", "b", "c"))
	all := []string{wait(t, got), wait(t, got), wait(t, got)}
	if slices.Sort(all); fmt.Sprint(all) != "[a b c]" {
		t.Errorf("%v", all)
	}
	answers := map[string]bool{}
	for len(answers) < 3 {
		answers[p.consumed()] = true
		p.settle(corr, uint64(len(answers)))
	}
	if !answers["0/1+1 outcome 2 bad"] {
		t.Errorf("%v", answers)
	}
}

func TestSpans(t *testing.T) {
	var s spans
	for _, r := range []span{{5, 6}, {7, 8}, {6, 7}, {1, 2}, {20, 30}, {3, 4}, {2, 3}, {25, 26}, {10, 21}} {
		s.add(r)
	}
	if fmt.Sprint(s) != "[{1 4} {5 8} {10 30}]" {
		t.Error(s)
	}
	for offset, want := range map[uint64]bool{0: false, 1: true, 3: true, 4: false, 7: true, 8: false, 29: true, 30: false} {
		if s.contains(offset) != want {
			t.Errorf("contains %d: %t", offset, !want)
		}
	}
}
