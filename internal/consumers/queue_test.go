//go:build !race

package consumers

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/proto/wire"
)

// source is a partition of which a queue wants some records.
type source struct {
	keys   []uint64
	wanted []bool
	due    map[uint64]int64 // of the records with a delay
}

// serve does what the leader does: it reads from where the queue says, and gives out what it can.
func (s *source) serve(q *Queue, now int64, chunk uint64, out *Commands, got func(*Worker, []Delivery)) {
	for {
		from, ok := q.Next(now)
		if !ok || from >= uint64(len(s.keys)) {
			return
		}
		at, end := from, min(from+chunk, uint64(len(s.keys)))
		for more := true; more && at < end; at++ {
			if s.wanted[at] {
				if more = q.Offer(at, s.keys[at], now); s.due[at] > now {
					more = q.Delay(at, s.due[at], 1, now)
				}
			}
		}
		q.Skip(at, out)
		for {
			q.Exist(Range{from, end}, func(offset uint64) bool { return s.wanted[offset] }, out)
			for at := from; at < end; at++ {
				q.Delay(at, s.due[at], 1, now)
			}
			w, records := q.Take(Range{from, end}, now, nil)
			if w == nil {
				break
			}
			got(w, records)
		}
	}
}

type queueTest struct {
	source
	state   State
	queue   *Queue
	now     int64
	workers []*Worker
	has     map[uint64]*Worker // who has a record, as the test knows it
	done    map[uint64]bool
	removed map[uint64]bool
	given   map[uint64]uint32 // deliveries of a record
}

func (w *queueTest) apply(t *rapid.T, c *Commands) {
	for _, entry := range c.Entries() {
		if err := w.state.Apply(entry); err != nil {
			t.Fatal(err)
		}
	}
}

func (w *queueTest) serve(t *rapid.T) {
	var c Commands
	w.source.serve(w.queue, w.now, 7, &c, func(worker *Worker, records []Delivery) {
		if worker.Held() > worker.Max || worker.Paused {
			t.Fatalf("a worker got more than it wants: %+v", worker)
		}
		for _, r := range records {
			switch {
			case !w.wanted[r.Offset] || w.done[r.Offset]:
				t.Fatalf("record %d was delivered, although it is done or not wanted", r.Offset)
			case w.due[r.Offset] > w.now:
				t.Fatalf("record %d was delivered before it was due", r.Offset)
			case w.has[r.Offset] != nil:
				t.Fatalf("record %d was given to two workers", r.Offset)
			case r.Deliveries > queueConfig.MaxDeliveries:
				t.Fatalf("record %d was delivered %d times", r.Offset, r.Deliveries)
			}
			for before := range r.Offset {
				if key := w.keys[r.Offset]; key != 0 && w.keys[before] == key && w.wanted[before] && !w.done[before] {
					t.Fatalf("record %d was delivered before %d, which has the same key and is not done", r.Offset, before)
				}
			}
			w.has[r.Offset] = worker
			w.given[r.Offset]++
		}
	})
	w.apply(t, &c)
}

// deadLetter publishes the dead letters.
func (w *queueTest) deadLetter(t *rapid.T) {
	var c Commands
	for _, d := range w.queue.Dead(100) {
		if w.has[d.Offset] != nil || w.done[d.Offset] || d.Reason == "" {
			t.Fatalf("a wrong dead letter: %+v", d)
		}
		w.done[d.Offset] = true
		w.queue.Buried(d.Offset, &c)
	}
	w.apply(t, &c)
}

// blocked reports whether an earlier record with the same key may be unfinished.
func (w *queueTest) blocked(offset uint64) bool {
	for before := range offset {
		if key := w.keys[offset]; key != 0 && w.keys[before] == key && (w.wanted[before] || w.removed[before]) && !w.done[before] {
			return true
		}
	}
	return false
}

// lost notes that the worker no longer has its records.
func (w *queueTest) lost(worker *Worker) {
	for offset, other := range w.has {
		if other == worker {
			delete(w.has, offset)
		}
	}
}

func (w *queueTest) join(t *rapid.T) {
	worker := &Worker{Max: rapid.IntRange(1, 12).Draw(t, "max")}
	w.workers = append(w.workers, worker)
	w.queue.Join(worker)
}

// Whatever workers do, each record is with one worker at a time, those of a key are in order, and none is early or lost, also if the leader
// changes.
func TestQueueGivesEachRecordToOneWorker(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &queueTest{now: 1_000_000, has: map[uint64]*Worker{}, done: map[uint64]bool{}, removed: map[uint64]bool{}, given: map[uint64]uint32{}}
		n := rapid.IntRange(0, 60).Draw(t, "records")
		w.keys = rapid.SliceOfN(rapid.Uint64Range(0, 3), n, n).Draw(t, "keys")
		w.wanted = rapid.SliceOfN(rapid.Bool(), n, n).Draw(t, "wanted")
		w.due = rapid.MapOf(rapid.Uint64Range(0, 60), rapid.Int64Range(w.now, w.now+200_000)).Draw(t, "due")
		var c Commands
		c.Configure("workers", 0, &queueConfig)
		w.apply(t, &c)
		w.queue = NewQueue(w.state.Consumer("workers"))
		w.join(t)
		pick := func(t *rapid.T) *Worker {
			if len(w.workers) == 0 {
				t.Skip("no workers")
			}
			return rapid.SampledFrom(w.workers).Draw(t, "worker")
		}
		t.Repeat(map[string]func(*rapid.T){
			"join":       w.join,
			"serve":      w.serve,
			"deadLetter": w.deadLetter,
			"recheck":    func(*rapid.T) { w.queue.Recheck(Range{0, 60}, w.now) },
			"pause":      func(t *rapid.T) { worker := pick(t); worker.Paused = !worker.Paused },
			"leave": func(t *rapid.T) {
				worker := pick(t)
				var c Commands
				w.queue.Leave(worker, rapid.Bool().Draw(t, "lost"), w.now, &c)
				w.apply(t, &c)
				w.lost(worker)
				w.workers = slices.DeleteFunc(w.workers, func(other *Worker) bool { return other == worker })
			},
			"remove records": func(t *rapid.T) { // as a stream does that keeps only the newest ones of a key
				at := rapid.Uint64Range(0, 60).Draw(t, "offset")
				if at >= uint64(len(w.wanted)) || !w.wanted[at] || w.done[at] || w.has[at] != nil {
					t.Skip("nothing to remove")
				}
				w.wanted[at], w.removed[at] = false, true
				var c Commands
				w.queue.Exist(Range{at, at + 1}, func(uint64) bool { return false }, &c)
				w.apply(t, &c)
			},
			"retention": func(t *rapid.T) {
				r := Range{0, rapid.Uint64Range(0, uint64(n)).Draw(t, "start")}
				left := w.queue.Left(r)
				for at := range r.End {
					has := slices.ContainsFunc(left, func(l Range) bool { return l.Start <= at && at < l.End })
					if lost := !w.done[at] && w.has[at] == nil; w.wanted[at] && has != lost {
						t.Fatalf("record %d is lost: %t, but left are %v", at, lost, left)
					}
					w.done[at] = w.has[at] == nil
				}
				var c Commands
				w.queue.Pass(r, &c)
				w.apply(t, &c)
			},
			"drop": func(t *rapid.T) {
				at := rapid.Uint64Range(0, 60).Draw(t, "offset")
				if at >= uint64(n) || !w.wanted[at] {
					t.Skip("no such record")
				}
				var c Commands
				c.Done(w.queue.consumer.ID, Range{at, at + 1})
				w.queue.Drop(at, &c)
				w.apply(t, &c)
				w.done[at] = true
				delete(w.has, at)
			},
			"settle": func(t *rapid.T) {
				worker := pick(t)
				start := rapid.Uint64Range(0, 60).Draw(t, "start")
				r := Range{start, start + rapid.Uint64Range(1, 20).Draw(t, "count")}
				answer := wire.Consumed{Outcome: wire.Outcome(rapid.IntRange(1, 6).Draw(t, "outcome")), Reason: "a reason"}
				if answer.Outcome == wire.OutcomeRetry || answer.Outcome == wire.OutcomeExtend {
					answer.Delay = time.Duration(rapid.IntRange(0, 2).Draw(t, "delay")) * time.Second
				}
				mine, others, unsure := 0, 0, false
				for at := r.Start; at < min(r.End, w.queue.next); at++ {
					if w.has[at] == worker {
						mine++
					} else if w.removed[at] || w.has[at] == nil && w.wanted[at] && !w.done[at] && w.blocked(at) {
						unsure = true // it counts if it is the first one of its key by now
					} else if w.wanted[at] && !w.done[at] {
						others++
					}
				}
				var c Commands
				if held := w.queue.Settle(worker, r, &answer, w.now, &c); held != (mine > 0 && others == 0) && (held || !unsure) {
					t.Fatalf("held %t, but the worker has %d and others %d", held, mine, others)
				}
				for at := r.Start; at < r.End; at++ {
					if w.has[at] == worker && answer.Outcome != wire.OutcomeExtend && answer.Outcome != wire.OutcomeBegun {
						delete(w.has, at)
						w.done[at] = answer.Outcome == wire.OutcomeDone
					}
				}
				w.apply(t, &c)
			},
			"time passes": func(t *rapid.T) {
				w.now += rapid.Int64Range(0, 40_000).Draw(t, "ms")
				var c Commands
				w.queue.Expire(w.now, &c)
				w.apply(t, &c)
				for i := range w.queue.live {
					if r := &w.queue.live[i]; r.worker != w.has[r.offset] {
						if r.worker != nil {
							t.Fatalf("record %d is with another worker", r.offset)
						}
						delete(w.has, r.offset)
					}
				}
			},
			"new leader": func(t *rapid.T) {
				b := w.state.Snapshot()
				w.state = State{}
				if err := w.state.Restore(b); err != nil {
					t.Fatal(err)
				}
				w.queue = NewQueue(w.state.Consumer("workers"))
				w.workers = nil
				clear(w.has)
				clear(w.given)
			},
			"": func(t *rapid.T) {
				for at, wanted := range w.wanted {
					if at := uint64(at); wanted && w.done[at] != (w.queue.consumer.Next(at) != at) {
						t.Fatalf("record %d is done: %t, but the state has %+v", at, w.done[at], w.queue.consumer)
					}
				}
				delays, counted := w.queue.Delayed(w.now), uint64(0)
				for _, r := range delays.Ranges {
					for at := r.Start; at < r.End; at++ {
						if !w.wanted[at] || w.done[at] {
							continue
						}
						if counted++; w.due[at] <= w.now && !w.blocked(at) {
							t.Fatalf("record %d counts as delayed", at)
						}
					}
				}
				if counted > delays.Records || counted < delays.Records && len(w.removed) == 0 {
					t.Fatalf("%d records are delayed, but the queue says %+v", counted, delays)
				}
				held := 0
				for _, worker := range w.workers {
					held += worker.Held()
				}
				if now, _ := w.queue.InFlight(); now != held || held != len(w.has) {
					t.Fatalf("%d records are held, workers have %d, the test knows of %d", now, held, len(w.has))
				}
			},
		})
		// At the end one good worker is left. It gets everything that is not done.
		for _, worker := range w.workers {
			var c Commands
			w.queue.Leave(worker, false, w.now, &c)
			w.apply(t, &c)
		}
		clear(w.has)
		last := &Worker{Max: 5}
		w.queue.Join(last)
		for range 200 {
			w.now += 60_000
			var c Commands
			w.queue.Expire(w.now, &c)
			w.apply(t, &c)
			w.serve(t)
			for offset := range w.has {
				var c Commands
				if !w.queue.Settle(last, Range{offset, offset + 1}, &wire.Consumed{Outcome: wire.OutcomeDone}, w.now, &c) {
					t.Fatalf("record %d is not held", offset)
				}
				w.apply(t, &c)
				w.done[offset] = true
			}
			clear(w.has)
			w.deadLetter(t)
		}
		for at, wanted := range w.wanted {
			if wanted && !w.done[uint64(at)] {
				t.Fatalf("record %d was never delivered", at)
			}
		}
		if c := w.state.Consumer("workers"); len(w.wanted) > 0 && slices.Contains(w.wanted, true) && (len(c.done) > 0 || len(c.failed) > 0) {
			t.Fatalf("all is done, but the state has %+v", c)
		}
	})
}

// A worker takes and acknowledges ranges of records. An op is one record.
func BenchmarkQueue(b *testing.B) {
	for _, keys := range []uint64{0, 1 << 40} {
		b.Run(fmt.Sprintf("keys=%t", keys > 0), func(b *testing.B) {
			var s State
			var c Commands
			c.Configure("workers", 0, &queueConfig)
			if err := s.Apply(c.Entries()[0]); err != nil {
				b.Fatal(err)
			}
			q, w := NewQueue(s.Consumer("workers")), &Worker{Max: 1000}
			q.Join(w)
			var got []Delivery
			b.ReportAllocs()
			for next := uint64(0); next < uint64(b.N); {
				from, _ := q.Next(1)
				for more := true; more; next++ {
					more = q.Offer(next, (next+1)*min(keys, 7919), 1)
				}
				_, got = q.Take(Range{from, next}, 1, got[:0])
				c := Commands{}
				for len(got) > 0 {
					part := got[:min(100, len(got))]
					got = got[len(part):]
					q.Settle(w, Range{part[0].Offset, part[len(part)-1].Offset + 1}, &wire.Consumed{Outcome: wire.OutcomeDone}, 1, &c)
				}
				if err := s.Apply(c.Entries()[0]); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// What 10,000 consumers with one worker each take in memory.
func BenchmarkConsumers(b *testing.B) {
	const count = 10_000
	var before, after runtime.MemStats
	for b.Loop() {
		runtime.GC()
		runtime.ReadMemStats(&before)
		var s State
		queues := make([]*Queue, count)
		for i := range queues {
			var c Commands
			name := fmt.Sprintf("consumer-%d", i)
			c.Configure(name, 0, &queueConfig)
			if err := s.Apply(c.Entries()[0]); err != nil {
				b.Fatal(err)
			}
			queues[i] = NewQueue(s.Consumer(name))
			queues[i].Join(&Worker{Max: 100})
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/count, "B/consumer")
		b.ReportMetric(float64(len(s.Snapshot()))/count, "B/consumer-in-snapshot")
		runtime.KeepAlive(queues)
	}
}
