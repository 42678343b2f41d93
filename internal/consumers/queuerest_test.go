//go:build !race

package consumers

import (
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// restTest is a queue of records without keys, with an ack wait of a second and at most two deliveries.
type restTest struct {
	t     *testing.T
	state State
	queue *Queue
	source
	now int64
}

func newRestTest(t *testing.T, records int, workers ...*Worker) *restTest {
	r := &restTest{t: t, now: 1000, keys: make([]uint64, records), wanted: make([]bool, records)}
	for i := range r.wanted {
		r.wanted[i] = true
	}
	var c Commands
	c.Configure("workers", 0, &wire.ConsumerConfig{Kind: wire.KindQueue, Filters: []string{">"}, AckWait: time.Second, MaxDeliveries: 2})
	r.apply(&c)
	r.queue = NewQueue(r.state.Consumer("workers"))
	for _, w := range workers {
		r.queue.Join(w)
	}
	return r
}

func (r *restTest) apply(c *Commands) {
	for _, entry := range c.Entries() {
		if err := r.state.Apply(entry); err != nil {
			r.t.Fatal(err)
		}
	}
}

// serve gives out records, and returns how many each worker got.
func (r *restTest) serve() map[*Worker]int {
	got := map[*Worker]int{}
	var c Commands
	r.queue.Expire(r.now, &c)
	r.source.serve(r.queue, r.now, 100, &c, func(w *Worker, records []Delivery) { got[w] += len(records) })
	r.apply(&c)
	return got
}

func (r *restTest) answer(w *Worker, from, to uint64, outcome wire.Outcome) {
	var c Commands
	r.queue.Settle(w, Range{from, to}, &wire.Consumed{Outcome: outcome}, r.now, &c)
	r.apply(&c)
}

// A record that a worker does not answer goes to the other one, however many records there are.
func TestUnansweredRecordGoesToAnotherWorker(t *testing.T) {
	for _, more := range []int{0, 1, 2, 3} {
		hung, healthy := &Worker{Max: 1}, &Worker{Max: 1}
		r := newRestTest(t, 1, hung, healthy)
		if got := r.serve(); got[hung] != 1 {
			t.Fatalf("got %v", got)
		}
		for range more {
			r.keys, r.wanted = append(r.keys, 0), append(r.wanted, true)
			if got := r.serve(); got[healthy] != 1 {
				t.Fatalf("the healthy worker got %v", got)
			}
			r.answer(healthy, uint64(len(r.keys)-1), uint64(len(r.keys)), wire.OutcomeDone)
		}
		r.now += 1000
		if got := r.serve(); got[healthy] != 1 {
			t.Errorf("after %d more records: the record did not go to the healthy worker", more)
		}
	}
}

// A worker that has let records wait gets no others while there is another worker, until it answers or a longer time has passed.
func TestWorkerRests(t *testing.T) {
	for _, returns := range []bool{false, true} {
		frozen, healthy := &Worker{Max: 10}, &Worker{Max: 1}
		r := newRestTest(t, 100, frozen)
		if r.serve(); frozen.Held() != 10 {
			t.Fatalf("%d records", frozen.Held())
		}
		r.queue.Join(healthy)
		if returns {
			r.answer(frozen, 0, 10, wire.OutcomeReturn)
		}
		r.now += 1000
		for next := range uint64(5) {
			if got := r.serve(); got[healthy] != 1 || got[frozen] != 0 {
				t.Fatalf("returns %t: the frozen worker got %d, the healthy one %d", returns, got[frozen], got[healthy])
			}
			r.answer(healthy, next, next+1, wire.OutcomeDone)
		}
		r.answer(frozen, 0, 1, wire.OutcomeDone) // too late, but it lives
		if got := r.serve(); got[frozen] != 10 {
			t.Errorf("after an answer, the worker got %d", got[frozen])
		}
		r.answer(frozen, 0, 100, wire.OutcomeReturn)
		if r.serve(); frozen.Held() != 0 {
			t.Errorf("%d records after all were returned", frozen.Held())
		}
		for range restWaits {
			r.now += 999
			r.answer(healthy, 0, 100, wire.OutcomeExtend)
			if r.serve(); frozen.Held() != 0 {
				t.Error("the worker does not rest")
			}
		}
		if r.now += restWaits; r.serve()[frozen] == 0 {
			t.Error("the worker rests for ever")
		}
	}
}

// A delivery without an answer counts only if it was the first, or if the worker has begun with the record.
func TestOnlyBegunDeliveriesCount(t *testing.T) {
	w := &Worker{Max: 3}
	r := newRestTest(t, 3, w)
	for range 10 {
		r.serve()
		r.now += 1000
	}
	r.serve()
	var c Commands
	r.queue.Leave(w, true, r.now, &c)
	r.queue.Join(w)
	if dead := r.queue.Dead(10); dead != nil {
		t.Fatalf("nobody has begun with them: %+v", dead)
	}
	r.serve()
	r.answer(w, 1, 2, wire.OutcomeBegun)
	r.now += 1000
	r.serve()
	if dead := r.queue.Dead(10); len(dead) != 1 || dead[0].Offset != 1 || dead[0].Deliveries != 2 {
		t.Errorf("dead letters %+v", dead)
	}
}

// A record that failed, and that the queue no longer wants, leaves nothing behind for the next leader.
func TestUnwantedRecordsAreSettled(t *testing.T) {
	w := &Worker{Max: 2}
	r := newRestTest(t, 5, w)
	r.wanted = []bool{false, true, false, false, true}
	r.serve()
	r.answer(w, 4, 5, wire.OutcomeDone)
	r.answer(w, 1, 2, wire.OutcomeRetry)
	r.wanted[1] = false
	r.queue = NewQueue(r.state.Consumer("workers"))
	r.queue.Join(w)
	r.serve()
	if c := r.state.Consumer("workers"); c.Floor != 5 || len(c.done) > 0 || len(c.failed) > 0 {
		t.Fatalf("all is done, but the state has %+v", c)
	}
}

// A worker that asks for records gets as many, and none ahead. What it does not want any more goes to others.
func TestRecordsOnDemand(t *testing.T) {
	a, b := &Worker{Max: 100}, &Worker{Max: 4}
	r := newRestTest(t, 20, a, b)
	a.Ask(0)
	if got := r.serve(); got[a] != 0 || got[b] != 4 {
		t.Fatalf("before anybody asked: %d and %d", got[a], got[b])
	}
	a.Ask(3)
	a.Ask(2)
	if got := r.serve(); got[a] != 5 || got[b] != 0 {
		t.Fatalf("asked for 5: %d and %d", got[a], got[b])
	}
	r.answer(a, 4, 9, wire.OutcomeDone)
	if got := r.serve(); got[a] != 0 {
		t.Fatalf("got %d more after the answers", got[a])
	}
	b.Paused = true
	a.Ask(100)
	if got := r.serve(); got[a] != 11 {
		t.Fatalf("got %d, there are 11", got[a])
	}
	a.Ask(0)
	b.Paused = false
	r.answer(b, 0, 4, wire.OutcomeDone)
	r.answer(a, 9, 20, wire.OutcomeReturn)
	if got := r.serve(); got[a] != 0 || got[b] != 4 {
		t.Fatalf("after the return: %d and %d", got[a], got[b])
	}
}

// stuckKeys has a worker put off the keys 1 and 2 for an hour and finish all others. It returns how many records were finished.
func (r *restTest) stuckKeys(w *Worker) (finished int) {
	for before := -1; before < finished; {
		before = finished
		var c Commands
		r.source.serve(r.queue, r.now, 1000, &c, func(_ *Worker, records []Delivery) {
			for _, d := range records {
				answer := wire.Consumed{Outcome: wire.OutcomeRetry, Delay: time.Hour}
				if key := r.keys[d.Offset]; key != 1 && key != 2 || d.Deliveries > 1 || r.now > 1000 {
					answer = wire.Consumed{Outcome: wire.OutcomeDone}
					finished++
				}
				r.queue.Settle(w, Range{d.Offset, d.Offset + 1}, &answer, r.now, &c)
			}
		})
		r.apply(&c)
	}
	return finished
}

// Other keys go on while many records wait for one that fails. At a limit the queue says that it is full, and loses nothing.
func TestStuckKeyStopsNoOther(t *testing.T) {
	for name, tc := range map[string]struct {
		records int
		key     func(offset int) uint64
		want    int // records that are finished while the keys are stuck
		full    bool
	}{
		"one run":       {2 * MaxRuns, func(at int) uint64 { return 1 + 2*uint64((at+1)/(2*MaxRuns)) }, 1, false},
		"between other": {4 * MaxOpen, func(at int) uint64 { return 1 + uint64(at%2*(at+1)) }, 2 * MaxOpen, false},
		"too many runs": {MaxRuns + 10, func(at int) uint64 { return 1 + uint64(at%2+2*(at/(MaxRuns+9))) }, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			w := &Worker{Max: 100}
			r := newRestTest(t, tc.records, w)
			for i := range r.keys {
				r.keys[i] = tc.key(i)
			}
			if got := r.stuckKeys(w); got != tc.want || r.queue.Full() != tc.full {
				t.Fatalf("%d records are finished, want %d; full: %t", got, tc.want, r.queue.Full())
			}
			if left, _ := Sum(r.queue.consumer.Left(0, uint64(tc.records))); left.Start != 0 || r.queue.consumer.Done() != uint64(tc.want) {
				t.Fatalf("the state has %d finished records, and left is %v", r.queue.consumer.Done(), left)
			}
			if _, count := Sum(r.queue.Left(Range{0, uint64(tc.records)})); count != uint64(tc.records-tc.want) {
				t.Fatalf("the queue has %d records left, want %d", count, tc.records-tc.want)
			}
		})
	}
}

// A record for which a full queue has no room comes later.
func TestFullQueueSkipsNothing(t *testing.T) {
	w := &Worker{Max: 2 * MaxOpen}
	r := newRestTest(t, MaxOpen+1, w)
	if got := r.serve()[w]; got != MaxOpen || !r.queue.Full() {
		t.Fatalf("%d records; full: %t", got, r.queue.Full())
	}
	r.answer(w, 0, MaxOpen, wire.OutcomeDone)
	if got := r.serve()[w]; got != 1 {
		t.Errorf("%d more records, want the last one", got)
	}
}

// The floor passes unwanted records before one that fails, so an operator finds that record there.
func TestFloorNamesFailingRecord(t *testing.T) {
	w := &Worker{Max: 1}
	r := newRestTest(t, 4, w)
	r.wanted = []bool{false, false, false, true}
	r.serve()
	r.answer(w, 3, 4, wire.OutcomeRetry)
	if floor := r.queue.consumer.Floor; floor != 3 {
		t.Errorf("the floor is %d", floor)
	}
}
