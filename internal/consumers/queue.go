package consumers

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// DefaultAckWait is how long a worker may take for a record if the queue sets no AckWait.
	DefaultAckWait = 30 * time.Second
	// DefaultBackoff is the delay after a failed delivery if the queue sets no Backoff.
	DefaultBackoff = time.Second

	// MaxOpen is how many records of a partition may be with workers, or wait for a retry or for their delay. Until some
	// are done, the queue takes no later ones.
	MaxOpen = 1 << 16
	// MaxRuns is how many runs of records may wait for an earlier record of their key. A run is any number of records
	// with one key and consecutive offsets. The limit bounds the memory of the queue, and the ranges in the replicated
	// state.
	MaxRuns = 1 << 19
	// skipEvery is how many unwanted records the queue skips before it stores that in the state.
	skipEvery = 1 << 16
	// restWaits is for how many ack waits a worker rests after it has missed an ack deadline or returned records. A
	// resting worker gets records only if no other worker can take them.
	restWaits = 4
)

// Queue decides which worker gets which records of one partition. It begins at the floor of its consumer, and learns of
// records by Offer. Times are Unix ms. A Queue is not safe for concurrent use.
//
// The caller reads the log in a loop: Next says where to read, Offer and Skip report the records there that match the
// filters (the wanted ones), and Take assigns them to a worker. Settle applies the worker's answers. Records with the
// same key are delivered one at a time, in order.
//
// Methods with a *Commands append to it the changes of the state. The caller replicates that.
type Queue struct {
	// KeepsFailed reports whether a job that fails for good stays as a failed job. nil: it does not.
	KeepsFailed func() bool

	consumer *Consumer

	// The position in the log.
	next    uint64 // the first offset that was not offered
	tail    uint64 // the offsets [tail, next) are unwanted, and not marked as done yet
	refused bool   // Offer had no room for the record at next
	wanted  int    // how many more records the workers have room for; Next sets it, and Offer counts down

	// The records that can be delivered, or are being processed. An offered record that is not done is either in live,
	// or waits in keys for the one record of its key that is in live. Records without a key never wait.
	live     []record          // the offered records that are not done, only the first of each key; ascending
	spare    []record          // the whole slice that live is a part of, for reuse
	scanFrom int               // no record before live[scanFrom] can be delivered now
	dead     map[uint64]string // why records became dead letters, by their offset
	wake     int64             // the next timeout or due time; 0: there is none

	// The records that wait for an earlier record of their key.
	keys    map[uint64]ranges // for each key of live: the later records, which wait for it
	runs    int               // the number of ranges in keys
	blocked int               // the number of records in keys

	// The records that a redrive has reopened (reopened.go).
	again      ranges // those that were not offered yet
	readsAgain bool   // the caller's read begins at the first of them, or before it

	// The changes of the state that are not in a Commands yet.
	missing  []Range // reopened records that a read has not found, to be marked as done
	gaps     []Range // unwanted records before those that wait, to be marked as done
	failures []Failure

	workers []*Worker
	turn    int // the index of the worker that is asked first
	held    int // how many records the workers have

	removed   removedJobs
	lastError lastError
}

// Worker is a member of a queue. The caller sets the exported fields.
type Worker struct {
	Max    int  // how many records it may have
	AtOnce int  // how many of them one Take gives it; 0: any number
	Paused bool // it gets no more records at present
	// ReportsAll says that it sends wire.OutcomeBegun for first deliveries too.
	ReportsAll bool

	held       int   // how many records it has
	restsUntil int64 // see restWaits

	onDemand bool // it gets only the records that it has asked for; see Ask
	demand   int  // with onDemand: how many more records it gets
}

// Ask adds n to the number of records that the worker has asked for. 0 cancels all that it has asked for. Until the
// first Ask, and after one for wire.NoDemandLimit, a worker gets all records for which it has room.
func (w *Worker) Ask(n int) {
	w.onDemand = n < wire.NoDemandLimit
	if n == 0 {
		w.demand = 0
		return
	}
	w.demand = min(w.demand+n, wire.NoDemandLimit)
	w.Ready()
}

// takes returns whether the worker would take a record.
func (w *Worker) takes() bool {
	wants := !w.onDemand || w.demand > 0
	return w.Max > 0 && !w.Paused && wants
}

// Ready ends the rest of the worker, because it can take records again. Its answers do that too.
func (w *Worker) Ready() { w.restsUntil = 0 }

// Held returns how many records the worker has.
func (w *Worker) Held() int { return w.held }

// room returns how many more records the worker can get. A resting worker gets none, unless evenIfResting is set.
func (w *Worker) room(now int64, evenIfResting bool) int {
	rests := w.restsUntil > now && !evenIfResting
	if w.Paused || rests {
		return 0
	}
	n := max(w.Max-w.held, 0)
	if w.onDemand {
		n = min(n, w.demand)
	}
	return n
}

// record is a record of Queue.live.
type record struct {
	offset     uint64
	from       uint64  // the offsets [from, offset) are unwanted
	key        uint64  // a hash; 0: none
	worker     *Worker // has the record; nil: none
	due        int64   // when the worker loses the record; without a worker: when it may be delivered
	delay      int64   // see Delay
	deliveries uint32  // including the current one
	begun      bool    // the worker has said that it processes the record
	dead       bool    // it becomes a dead letter or a failed job
}

// NewQueue returns the queue of a consumer. The caller must make a new one when the consumer seeks.
func NewQueue(c *Consumer) *Queue {
	return &Queue{
		consumer: c,
		next:     c.Floor,
		tail:     c.Floor,
		keys:     make(map[uint64]ranges),
		dead:     make(map[uint64]string),
		again:    slices.Clone(c.jobs.reopened),
	}
}

// Join adds a worker.
func (q *Queue) Join(w *Worker) {
	q.workers = append(q.workers, w)
	q.readsAgain = false // the next read may be for its claims
}

// InFlight returns how many records workers have, and how many wait for a retry, their delay or an earlier record of
// their key.
func (q *Queue) InFlight() (held, waiting int) { return q.held, len(q.live) - q.held + q.blocked }

// Full reports whether the queue has reached MaxOpen, MaxRuns or MaxFailedRanges, and so takes no later records.
func (q *Queue) Full() bool { return q.crowded() || q.consumer.FullOfFailed() }

// crowded reports whether the queue has reached MaxOpen or MaxRuns.
func (q *Queue) crowded() bool { return len(q.live) >= MaxOpen || q.runs >= MaxRuns }

// ReasonMemberLost is the stored reason of a failure if the worker was lost. The log has no other mark of that.
const ReasonMemberLost = "the connection of the member was lost"

// Leave removes a worker. Others get its records at once. If the worker was lost, those that it may have begun count as
// failed. A worker that leaves on purpose has returned the records.
func (q *Queue) Leave(w *Worker, lost bool, now int64, out *Commands) {
	q.workers = slices.DeleteFunc(q.workers, func(other *Worker) bool { return other == w })
	q.endRemoved(0, len(q.removed.jobs), func(r *record) bool { return r.worker == w })
	for i := 0; w.held > 0 && i < len(q.live); i++ {
		if r := &q.live[i]; r.worker == w && lost {
			q.failUnanswered(i, now, ReasonMemberLost)
		} else if r.worker == w {
			r.deliveries-- // a returned delivery does not count toward MaxDeliveries
			q.requeue(i, now, now)
		}
	}
	if lost {
		q.noteFailures(out)
	}
}

// Next returns the offset from which the caller has to read, to deliver records. ok is false if there is nothing to do
// before Wake, or until a worker has room or there are later records.
func (q *Queue) Next(now int64) (offset uint64, ok bool) {
	offset, ok = q.firstToRead(now)
	q.readsAgain = ok && len(q.again) > 0 && offset <= q.again[0].Start
	return offset, ok
}

func (q *Queue) firstToRead(now int64) (offset uint64, ok bool) {
	q.wanted = q.room(now)
	if q.wanted == 0 {
		return 0, false
	}
	// A read must not begin after a record that was not offered, because the queue would skip that record.
	if len(q.again) > 0 && q.again[0].Start <= q.Unoffered() && !q.crowded() {
		return q.again[0].Start, true
	}
	// Records that were offered before come first. The queue keeps no payloads, so the caller reads them again.
	for ; q.scanFrom < len(q.live); q.scanFrom++ {
		if q.ready(&q.live[q.scanFrom], now) {
			return q.live[q.scanFrom].offset, true
		}
	}
	q.next = q.consumer.Next(q.next)
	return q.next, !q.Full()
}

// available reports whether the record waits for a worker now.
func (r *record) available(now int64) bool {
	return r.worker == nil && !r.dead && r.due <= now
}

// ready reports whether a record can be delivered: it is available, and no removed job with its key still runs.
func (q *Queue) ready(r *record, now int64) bool {
	return r.available(now) && q.removed.keys[r.key] == 0
}

// room returns how many more records all workers can get.
func (q *Queue) room(now int64) (n int) {
	allRest := q.allRest(now)
	for _, w := range q.workers {
		n += w.room(now, allRest)
	}
	return n
}

// allRest reports whether all workers that would take a record are resting.
func (q *Queue) allRest(now int64) bool {
	return !slices.ContainsFunc(q.workers, func(w *Worker) bool { return w.takes() && w.restsUntil <= now })
}

// restWorker makes w rest, so that the other workers get records first.
func (q *Queue) restWorker(w *Worker, now int64) {
	w.restsUntil = now + restWaits*q.ackWait()
	q.wakeAt(w.restsUntil)
}

// Offer tells the queue of the next record that it wants, with the hash of its key; 0: none. Offsets must ascend. A
// record that was offered before is ignored. more is false if the workers have no room for records after this one.
func (q *Queue) Offer(offset, key uint64, now int64) (more bool) {
	if q.consumer.jobs.reopened.has(offset) {
		return q.offerAgain(offset, key, now)
	}
	if offset < q.next || q.consumer.Next(offset) != offset {
		// The record was offered before, or the replicated state has it as done.
		return true
	}
	q.refused = q.Full()
	if q.refused {
		q.next = offset // the next read starts at this record; refused keeps Skip from passing it
		return false
	}
	from := q.tail
	q.next = offset + 1
	q.tail = offset + 1
	if _, taken := q.keys[key]; taken {
		q.block(offset, key)
		// q.keys holds only offsets, so it cannot remember the unwanted records before this one as record.from does.
		// They are marked as done separately.
		if from < offset {
			q.gaps = append(q.gaps, Range{from, offset})
		}
		return q.wanted > 0
	}
	if key != 0 {
		q.keys[key] = nil // the key has a record in live, and none that waits
	}
	r := q.admit(record{offset: offset, from: from, key: key})
	if q.ready(r, now) {
		q.wanted--
	}
	return q.wanted > 0
}

// block makes a record wait for the one of its key that is in live.
func (q *Queue) block(offset, key uint64) {
	later := q.keys[key]
	q.runs -= len(later)
	later.add(Range{offset, offset + 1})
	q.runs += len(later)
	q.keys[key] = later
	q.blocked++
}

// admit adds a record to live. It must be the first one of its key.
func (q *Queue) admit(r record) *record {
	if f := q.consumer.failure(r.offset); f != nil { // an earlier delivery has failed
		r.deliveries = f.Deliveries
		r.due = f.Due
		r.dead = f.Rejected || q.exhausted(f.Deliveries)
		if r.dead {
			q.dead[r.offset] = f.Reason
		} else if r.due != 0 {
			q.wakeAt(r.due)
		}
	}
	i := len(q.live)
	grows := len(q.live) == cap(q.live)
	if i > 0 && r.offset < q.live[i-1].offset {
		// The record has waited for its key, so it belongs among records that were offered later.
		i, _ = q.find(r.offset)
	}
	q.live = slices.Insert(q.live, i, r)
	if grows {
		// Insert has allocated a new array, which remove reuses from its start once live is empty.
		q.spare = q.live
	}
	q.scanFrom = min(q.scanFrom, i)
	return &q.live[i]
}

// Left returns the records of r that are not done and that no worker has, in no order. The result may include records
// that do not match the filters, because the queue has not seen those that were not offered yet.
func (q *Queue) Left(r Range) []Range {
	left := q.consumer.Left(max(r.Start, q.next), r.End)
	if passed := (Range{r.Start, min(r.End, q.next)}); !passed.Empty() {
		left = append(left, q.again.within(passed)...)
	}
	for i, _ := q.find(r.Start); i < len(q.live) && q.live[i].offset < r.End; i++ {
		if rec := &q.live[i]; rec.worker == nil {
			left = append(left, Range{rec.offset, rec.offset + 1})
		}
	}
	for _, later := range q.keys {
		left = append(left, later.within(r)...)
	}
	return left
}

// Pass skips the records of r that no worker has: retention has deleted them, they are corrupt, or an operator skips
// them.
func (q *Queue) Pass(r Range, out *Commands) {
	q.unblock(r, out)
	q.Exist(r, func(uint64) bool { return false }, out)
	if r.End > q.next {
		q.next = r.End
		q.NoteSkipped(out)
	}
}

// CountHeld returns how many records below an offset workers have.
func (q *Queue) CountHeld(below uint64) (n uint64) {
	end, _ := q.find(below)
	for i := range end {
		if q.live[i].worker != nil {
			n++
		}
	}
	return n
}

// Drop marks a record as done, which must have been offered, also if a worker has it.
func (q *Queue) Drop(offset uint64, out *Commands) {
	q.unblock(Range{offset, offset + 1}, out)
	if i, found := q.find(offset); found {
		q.finish(i, i+1, out)
	}
}

// Exist tells the queue which records of r still exist. It marks the others as done, unless a worker has them:
// compaction has removed them, or they have expired. The caller must call it before each Take, because the end of a
// record lets the next one of its key follow.
func (q *Queue) Exist(r Range, exists func(offset uint64) bool, out *Commands) {
	for i, _ := q.find(r.Start); i < len(q.live) && q.live[i].offset < r.End; {
		if q.live[i].worker != nil || exists(q.live[i].offset) {
			i++
			continue
		}
		q.finish(i, i+1, out)
		if len(q.consumer.jobs.reopened) > 0 { // the next record of the key may have a lower offset
			i, _ = q.find(r.Start)
		}
	}
}

// Skip tells the queue that it wants no more records below to. The caller must call it after the last Offer of those
// records.
func (q *Queue) Skip(to uint64, out *Commands) {
	q.endRead(to, out)
	q.noteGaps(out)
	refused := q.refused
	q.refused = false
	if to <= q.next || refused {
		// After a refusal, q.next is a wanted record for which there was no room. Passing it would mark it as done.
		return
	}
	q.next = to
	// Storing each skip would cost a log entry for each read. So the queue stores one only after many records, or if
	// that makes the state smaller. While live has records, finish stores the skip later.
	worthNoting := to > q.consumer.End()+skipEvery || q.consumer.unsettled(to)
	if len(q.live) == 0 && worthNoting {
		q.NoteSkipped(out)
	}
}

// NoteSkipped marks the records as done that the queue has skipped since the last one that it wants.
func (q *Queue) NoteSkipped(out *Commands) {
	if q.tail < q.next {
		out.Done(q.consumer.ID, Range{q.tail, q.next})
		q.tail = q.next
	}
}

// Delivery is one record that a worker gets.
type Delivery struct {
	Offset     uint64
	Deliveries uint32 // with this one
}

// Take gives records of r to one worker, and appends them to into. It returns no worker if none has room or there is no
// record for it. The workers take turns, and each gets an equal part.
func (q *Queue) Take(r Range, now int64, into []Delivery) (*Worker, []Delivery) {
	w, withRoom, turn := q.pick(now)
	if w == nil {
		return nil, into
	}
	i, _ := q.find(r.Start)
	end, _ := q.find(r.End)
	i = max(i, q.scanFrom)
	const evenIfResting = true // pick has decided already whether a resting worker may get records
	equalPart := (end - i + withRoom - 1) / withRoom
	n := min(w.room(now, evenIfResting), equalPart, cmp.Or(w.AtOnce, w.Max))
	until := now + q.ackWait()
	before := len(into)
	for ; n > 0 && i < end; i++ {
		rec := &q.live[i]
		if !q.ready(rec, now) {
			continue
		}
		rec.worker = w
		rec.due = until
		rec.begun = false
		rec.deliveries++
		into = append(into, Delivery{Offset: rec.offset, Deliveries: rec.deliveries})
		n--
	}
	got := len(into) - before
	if got == 0 {
		return nil, into
	}
	q.turn = turn
	w.held += got
	w.demand -= min(got, w.demand)
	q.held += got
	q.wakeAt(until)
	return w, into
}

// Turn returns the worker that gets the next record; nil if none has room.
func (q *Queue) Turn(now int64) *Worker {
	w, _, _ := q.pick(now)
	return w
}

// pick returns the worker whose turn it is, how many workers have room, and the value of q.turn once this worker has
// got records.
func (q *Queue) pick(now int64) (found *Worker, withRoom, turn int) {
	allRest := q.allRest(now)
	for i := range q.workers {
		at := (q.turn + i) % len(q.workers)
		if w := q.workers[at]; w.room(now, allRest) > 0 {
			withRoom++
			if withRoom == 1 {
				found = w
				turn = at + 1
			}
		}
	}
	return found, withRoom, turn
}

func (q *Queue) ackWait() int64 {
	return cmp.Or(q.consumer.Config.AckWait, DefaultAckWait).Milliseconds()
}

// exhausted reports whether a record with this many deliveries may not be delivered again.
func (q *Queue) exhausted(deliveries uint32) bool {
	most := q.consumer.Config.MaxDeliveries
	return most > 0 && deliveries >= most
}

// find returns the index of the record with this offset in q.live, or where it would be inserted.
func (q *Queue) find(offset uint64) (int, bool) {
	if len(q.live) == 0 || offset <= q.live[0].offset { // most outcomes concern the oldest records
		return 0, len(q.live) > 0 && q.live[0].offset == offset
	}
	return search(q.live, offset)
}

func search(records []record, offset uint64) (int, bool) {
	return slices.BinarySearchFunc(records, offset, func(r record, at uint64) int { return cmp.Compare(r.offset, at) })
}
