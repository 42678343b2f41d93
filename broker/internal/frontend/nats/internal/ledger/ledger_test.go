package ledger

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// world is a stream with one consumer, and the state of their partition.
type world struct {
	*Ledger
	t      *testing.T
	x      *subjectindex.Index
	config *jsapi.ConsumerConfig
	state  consumers.State
	now    time.Time
}

func newWorld(t *testing.T, c jsapi.ConsumerConfig, subjects ...string) *world {
	return worldWith(t, c, subjectindex.New(0, 0), subjects...)
}

func worldWith(t *testing.T, c jsapi.ConsumerConfig, x *subjectindex.Index, subjects ...string) *world {
	w := &world{t: t, x: x, config: &c, now: time.UnixMilli(1e12)}
	w.publish(subjects...)
	w.open().BeginLocked(w.x, 0, 0)
	w.apply(func(out *consumers.Commands) { out.ConfigureNoted("c", w.From(), new(c.QueueConfig()), "note") })
	w.BeginSaving()
	return w
}

func (w *world) open() *Ledger {
	w.Ledger = New(new(sync.Mutex), w.config)
	w.Exhausted = func(offset uint64, _ int) { w.GiveUp(offset) }
	return w.Ledger
}

func (w *world) publish(subjects ...string) {
	for _, s := range subjects {
		w.x.Add(w.x.Next, []byte(s), 0)
	}
}

func (w *world) apply(add func(*consumers.Commands)) {
	var out consumers.Commands
	add(&out)
	for _, entry := range out.Entries() {
		if err := w.state.Apply(entry); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *world) save() *Update {
	u := w.Take()
	w.apply(func(out *consumers.Commands) {
		for _, r := range u.Done {
			out.Done(1, r)
		}
		for _, f := range u.Failures {
			out.Failed(1, &f)
		}
		out.Mark(1, u.Mark)
	})
	return u
}

// restart forgets what is not saved.
func (w *world) restart() {
	c := w.state.Consumer("c")
	k := &external.Kept{From: c.Floor, To: c.End(), Note: c.Note, Mark: c.Mark, Failures: c.Failures()}
	for _, r := range c.Left(c.Floor, k.To) {
		for offset := r.Start; offset < r.End; offset++ {
			k.Open = append(k.Open, offset)
		}
	}
	w.Close()
	w.open().RestoreLocked(w.x, k)
}

// deliver returns the ack of the next record, or nil.
func (w *world) deliver() *jsapi.Ack {
	w.DropDeleted()
	w.ExpireAckWaits(w.now)
	o, ok := w.Next(func() bool { return true })
	if !ok {
		return nil
	}
	w.NoteDelivered(o.Offset, w.now)
	return &jsapi.Ack{Offset: o.Offset, Deliveries: o.Deliveries, Number: w.Delivered.Consumer}
}

func (w *world) info() string {
	var i jsapi.ConsumerInfo
	w.Describe(&i)
	return fmt.Sprintf("delivered %d/%d, floor %d/%d, left %d, pending %d, redelivered %d", i.Delivered.Consumer, i.Delivered.Stream, i.Floor.Consumer,
		i.Floor.Stream, i.Pending, i.AckPending, i.Redelivered)
}

// A consumer that restarts from what it has saved does the same as one that runs on. Some of its stores fail.
func TestRestartsChangeNothing(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		subject := func() string { return []string{"a.1", "a.2", "b"}[r.IntN(3)] }
		c := jsapi.ConsumerConfig{Ack: []string{"explicit", "explicit", "all", "none"}[r.IntN(4)], AckWait: 10 * time.Second, MaxDeliver: r.IntN(4),
			Deliver: []string{"all", "last_per_subject"}[r.IntN(2)], Filter: []string{"a.*", ">"}[r.IntN(2)], MaxAckPending: r.IntN(8)}
		first := []string{subject(), subject(), subject(), subject(), subject()}
		steady, shaky := newWorld(t, c, first...), newWorld(t, c, first...)
		var held []*jsapi.Ack
		for step := range 200 {
			both := func(f func(*world)) { f(steady); f(shaky) }
			switch n := r.IntN(20); {
			case n < 5:
				s := subject()
				both(func(w *world) { w.publish(s) })
			case n < 11:
				a, b := steady.deliver(), shaky.deliver()
				if fmt.Sprint(a) != fmt.Sprint(b) {
					t.Fatalf("seed %d, step %d: got %+v, want %+v", seed, step, b, a)
				}
				if a != nil {
					held = append(held, a)
				}
			case n < 15 && len(held) > 0:
				a, refused := *held[r.IntN(len(held))], r.IntN(3) == 0
				a.Delay = time.Duration(1+r.IntN(20)) * time.Second
				both(func(w *world) {
					if refused {
						w.Nak(&a, w.now)
					} else {
						w.Acknowledge(&a, w.now)
					}
				})
			case n == 15 && len(steady.redeliver) == 0: // the order of records that are due at different times is not stored
				both(func(w *world) { w.now = w.now.Add(4 * time.Second) })
			case n == 16:
				offset := r.Uint64N(steady.x.Next)
				both(func(w *world) { w.x.Hide(offset) })
			case n == 17:
				shaky.Return(shaky.Take())
			case n == 18:
				shaky.save()
			case n == 19:
				shaky.save()
				shaky.restart()
			}
			if got, want := shaky.info(), steady.info(); got != want {
				t.Fatalf("seed %d, step %d:\ngot  %s\nwant %s", seed, step, got, want)
			}
		}
	}
}

func TestStateStaysSmall(t *testing.T) {
	w := newWorld(t, jsapi.ConsumerConfig{Ack: "explicit", AckWait: time.Hour, Filter: "a"}, "a")
	w.deliver() // is never acknowledged
	for range 1000 {
		w.publish("b", "a", "b")
		a := w.deliver()
		w.save()
		w.Acknowledge(a, w.now)
		if u := w.save(); len(u.Done) > 2 || len(u.Failures) > 0 || !slices.Equal(u.Acked, []uint64{a.Offset}) {
			t.Fatalf("the update is %+v", u)
		}
	}
	if size := len(w.state.Snapshot()); size > 80 {
		t.Errorf("the state has %d bytes", size)
	}
}

// After a kill, acks count for deliveries that were not stored. The numbers of deliveries go on above those that the acks have.
func TestAcksOfUnsavedDeliveries(t *testing.T) {
	w := newWorld(t, jsapi.ConsumerConfig{Ack: "explicit", AckWait: time.Hour}, "a", "a", "a")
	_, second, third := w.deliver(), w.deliver(), w.deliver()
	w.restart()
	third.Delay = time.Minute
	w.Nak(third, w.now)
	w.Acknowledge(second, w.now)
	if got, want := w.info(), "delivered 3/3, floor 0/0, left 1, pending 1, redelivered 0"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if a, b := w.deliver(), w.deliver(); *a != (jsapi.Ack{Offset: 0, Deliveries: 1, Number: 4}) || b != nil {
		t.Errorf("got %+v and %+v", a, b)
	}
	w.now = w.now.Add(time.Minute)
	if a := w.deliver(); *a != (jsapi.Ack{Offset: 2, Deliveries: 2, Number: 5}) {
		t.Errorf("after the delay: %+v", a)
	}
}

// A work queue drops what Acked has. That includes a late ack, but nothing that the consumer has given up, does not read, or has not got.
func TestWhatCountsAsAcknowledged(t *testing.T) {
	w := newWorld(t, jsapi.ConsumerConfig{Ack: "explicit", AckWait: time.Second, MaxDeliver: 1, Filter: "a"}, "a", "b", "a")
	late, _ := w.deliver(), w.deliver()
	w.publish("a")
	w.now = w.now.Add(time.Second)
	w.ExpireAckWaits(w.now)
	for _, a := range []*jsapi.Ack{late, {Offset: 1}, {Offset: 3}} {
		w.Acknowledge(a, w.now)
	}
	if u := w.save(); !slices.Equal(u.Acked, []uint64{0}) || !slices.Equal(u.Finished, []uint64{0, 2}) {
		t.Errorf("the update is %+v", u)
	}
}

func TestPace(t *testing.T) {
	now, stored := time.Unix(1000, 0), time.Unix(5, 0)
	p, c := Pace{ReplayEnd: 2}, &jsapi.ConsumerConfig{Replay: "original"}
	p.Sent(c, stored, 1, now)
	if old, later := p.Earliest(c, 1, stored.Add(time.Minute), 1), p.Earliest(c, 2, stored.Add(time.Minute), 1); !old.Equal(now.Add(time.Minute)) || !later.IsZero() {
		t.Errorf("an old record comes at %v, and a new one at %v", old, later)
	}
	c = &jsapi.ConsumerConfig{Rate: 8000}
	p.Sent(c, stored, protocol.MaxPayload, now)
	if at := p.Earliest(c, 2, stored, 3000); !at.Equal(now.Add(3 * time.Second)) {
		t.Errorf("3000 bytes come after %v", at.Sub(now))
	}
}

// The mark has every record that was given up, also beyond maxExhausted and after a restart.
func TestMarkHasAllGivenUp(t *testing.T) {
	const count = maxExhausted + 5
	w := newWorld(t, jsapi.ConsumerConfig{Ack: "explicit", AckWait: time.Second, MaxDeliver: 1}, slices.Repeat([]string{"a"}, count+1)...)
	for range count {
		o, _ := w.Next(func() bool { return true })
		w.NoteDelivered(o.Offset, w.now)
	}
	w.ExpireAckWaits(w.now.Add(time.Minute))
	w.save()
	w.restart()
	if m, _ := external.DecodeMark(w.save().Mark); !slices.Equal(m.GivenUp(), offsets.Set{{End: count}}) || len(m.Spent) != maxExhausted {
		t.Errorf("the mark has %v, and lists %d records", m.GivenUp(), len(m.Spent))
	}
}

// A consumer whose backlog the index has not read does the same as one with a complete index.
func TestUnreadBacklog(t *testing.T) {
	const end = 60
	indexFrom := func(from uint64) *subjectindex.Index {
		x := subjectindex.New(from, 0)
		for x.From = from; x.Next < end; {
			x.Add(x.Next, []byte("a"), 0)
		}
		return x
	}
	history := func(seed, from uint64) (seen []string) {
		r := rand.New(rand.NewPCG(seed, 0))
		c := jsapi.ConsumerConfig{Ack: []string{"explicit", "all", "none"}[r.IntN(3)], AckWait: 5 * time.Second, Filter: "a"}
		w := worldWith(t, c, indexFrom(from))
		var got []*jsapi.Ack
		for range 200 {
			switch n := r.IntN(14); {
			case n < 5:
				if a := w.deliver(); a != nil {
					got, seen = append(got, a), append(seen, fmt.Sprint(a))
				}
			case n < 8 && len(got) > 0:
				w.Acknowledge(got[max(0, len(got)-1-r.IntN(5))], w.now)
			case n == 8:
				w.now = w.now.Add(2 * time.Second)
			case n == 9:
				w.x.NoteDeleted(min(w.x.Deleted+r.Uint64N(8), end), 0)
				w.x.Trim(w.x.Deleted)
			case n == 10:
				w.x.Replace(indexFrom(w.x.From - min(w.x.From, r.Uint64N(4))))
			case n == 11:
				w.save()
			case n == 12:
				w.restart()
			case n == 13:
				if o, ok := w.Next(func() bool { return true }); ok {
					w.GiveBack(o.Offset)
				}
			}
			seen = append(seen, w.info(), fmt.Sprint(w.Missed()))
		}
		return seen
	}
	for seed := range uint64(300) {
		got := history(seed, end)
		for i, want := range history(seed, 0) {
			if got[i] != want {
				t.Fatalf("seed %d: got %q, want %q at the end", seed, got[max(0, i-6):i+1], want)
			}
		}
	}
}
