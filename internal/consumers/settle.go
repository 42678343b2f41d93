package consumers

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// This file handles the end of a delivery in a Queue: acks, failures, timeouts and dead letters.

// finish removes live[i:j] and marks those records as done, together with the unwanted records around them. The next
// records of their keys take their place.
func (q *Queue) finish(i, j int, out *Commands) {
	var successors []record // the next record of each key
	// done collects adjacent records, so that one command covers them all.
	done := Range{q.live[i].from, q.live[i].from}
	for k := i; k < j; k++ {
		r := &q.live[k]
		q.unassign(r)
		if r.dead {
			delete(q.dead, r.offset)
		}
		if q.consumer.jobs.reopened.has(r.offset) {
			out.Finish(q.consumer, Range{r.offset, r.offset + 1})
		}
		if r.from != done.End {
			// An offset between the two records may still be open, so it must not be covered: begin a new range.
			out.Done(q.consumer.ID, done)
			done.Start = r.from
		}
		done.End = r.offset + 1
		if offset, ok := q.nextOfKey(r.key); ok {
			successors = append(successors, record{offset: offset, from: offset, key: r.key})
		}
	}
	q.remove(i, j)
	for _, r := range successors {
		q.admit(r)
	}
	if len(q.live) == 0 && len(q.consumer.jobs.reopened) == 0 { // all offered records are done
		// One range from 0 lets the floor rise at once, whatever the state still lacks below q.tail.
		done = Range{0, q.tail}
	}
	if done.End == q.tail { // include the unwanted records after the last wanted one
		done.End = q.next
		q.tail = q.next
	}
	out.Done(q.consumer.ID, done)
}

// nextOfKey takes the first record that waits for an earlier one of the key. If there is none, the queue forgets the
// key.
func (q *Queue) nextOfKey(key uint64) (offset uint64, ok bool) {
	if key == 0 {
		return 0, false
	}
	later := q.keys[key]
	if len(later) == 0 {
		delete(q.keys, key)
		return 0, false
	}
	offset = later[0].Start
	q.blocked--
	later[0].Start++
	if later[0].Empty() {
		q.keys[key] = later[1:]
		q.runs--
	}
	return offset, true
}

// unblock marks those records of r as done that wait for an earlier record of their key, or that are reopened and
// were not offered.
func (q *Queue) unblock(r Range, out *Commands) {
	for _, done := range q.again.remove(r) {
		out.Finish(q.consumer, done)
	}
	var all []Range
	for key, later := range q.keys {
		q.runs -= len(later)
		all = append(all, later.remove(r)...)
		q.runs += len(later)
		q.keys[key] = later
	}
	// The state applies them fastest in this order.
	slices.SortFunc(all, func(a, b Range) int { return cmp.Compare(a.Start, b.Start) })
	for _, done := range all {
		q.blocked -= int(done.End - done.Start)
		out.Finish(q.consumer, done)
	}
}

// remove removes live[i:j]. It moves the shorter side, as most records are finished in order.
func (q *Queue) remove(i, j int) {
	n := j - i
	if i < len(q.live)-j {
		copy(q.live[n:j], q.live[:i])
		clear(q.live[:n])
		q.live = q.live[n:]
	} else {
		q.live = slices.Delete(q.live, i, j)
	}
	// Adjust scanFrom, which is an index into live, to the removal.
	switch {
	case q.scanFrom >= j:
		q.scanFrom -= n
	case q.scanFrom > i:
		q.scanFrom = i
	}
	if len(q.live) == 0 {
		q.live = q.spare[:0]
		q.scanFrom = 0
	}
}

// unassign takes the record from its worker, if one has it.
func (q *Queue) unassign(r *record) {
	if r.worker != nil {
		r.worker.held--
		q.held--
		r.worker = nil
	}
}

// requeue takes live[i] from its worker, and makes it available from the time due on.
func (q *Queue) requeue(i int, due, now int64) {
	r := &q.live[i]
	q.unassign(r)
	r.due = due
	q.scanFrom = min(q.scanFrom, i)
	if due > now {
		q.wakeAt(due)
	}
}

// fail records that a delivery of live[i] has failed. The record is redelivered from due on, or becomes a dead letter
// if that was its last delivery.
func (q *Queue) fail(i int, due, now int64, reason string) {
	if q.exhausted(q.live[i].deliveries) {
		q.deadLetter(i, reason)
		return
	}
	q.requeue(i, due, now)
	const rejected = false
	q.noteFailure(&q.live[i], rejected, "") // only a dead letter needs the reason
	// Keep the error of the oldest failing record, which is the one that holds back the floor.
	_, lastStillOpen := q.find(q.lastError.offset)
	if !lastStillOpen || q.live[i].offset <= q.lastError.offset || q.lastError.reason == "" {
		q.lastError = lastError{offset: q.live[i].offset, reason: reason}
	}
}

// lastError is the last error that a worker has reported for the oldest failing record. The text may quote the record,
// and an erasure could not remove it from the replicated state. So only the leader has it, in memory.
type lastError struct {
	offset uint64
	reason string
}

// LastError returns what a worker last said about a record, if that is the oldest one that has failed since the queue
// was made.
func (q *Queue) LastError(offset uint64) string {
	if q.lastError.offset != offset {
		return ""
	}
	return q.lastError.reason
}

// failUnanswered handles a delivery of live[i] that its worker has not answered. A worker reports when it begins with a
// redelivered record, and some workers do so for all records. If it should have and has not, the delivery does not
// count as failed: the record may only have waited behind others.
func (q *Queue) failUnanswered(i int, now int64, reason string) {
	r := &q.live[i]
	wouldReport := r.deliveries > 1 || r.worker.ReportsAll
	if wouldReport && !r.begun {
		r.deliveries--
		q.requeue(i, now, now)
		return
	}
	q.fail(i, now, now, reason)
}

// deadLetter makes live[i] a dead letter or a failed job.
func (q *Queue) deadLetter(i int, reason string) {
	r := &q.live[i]
	q.unassign(r)
	r.dead = true
	r.due = 0
	q.dead[r.offset] = reason
	const rejected = true
	q.noteFailure(r, rejected, reason)
}

// noteFailure adds the failure of a record to q.failures. It extends the last failure if that is the same for the
// previous offset.
func (q *Queue) noteFailure(r *record, rejected bool, reason string) {
	if r.from < r.offset { // mark the unwanted records before it as done, so that the floor stops at this record
		q.gaps = append(q.gaps, Range{r.from, r.offset})
		r.from = r.offset
	}
	f := Failure{Offset: r.offset, Count: 1, Deliveries: r.deliveries, Due: r.due, Rejected: rejected, Reason: reason}
	if n := len(q.failures); n > 0 {
		// Shift a copy of the last failure to the offset after its end, so that == compares all other fields.
		last := q.failures[n-1]
		last.Offset = last.end()
		last.Count = 1
		if last == f {
			q.failures[n-1].Count++
			return
		}
	}
	q.failures = append(q.failures, f)
}

// noteFailures appends the failures to out.
func (q *Queue) noteFailures(out *Commands) {
	q.noteGaps(out)
	for i := range q.failures {
		out.Failed(q.consumer.ID, &q.failures[i])
	}
	q.failures = nil
}

// noteGaps appends the gaps to out.
func (q *Queue) noteGaps(out *Commands) {
	for _, gap := range q.gaps {
		out.Done(q.consumer.ID, gap)
	}
	q.gaps = nil
}

// wakeAt makes Wake return t or an earlier time.
func (q *Queue) wakeAt(t int64) {
	if q.wake == 0 || t < q.wake {
		q.wake = max(t, 1)
	}
}

// Wake returns when the caller has to call Expire, in Unix ms; 0: not until something else happens.
func (q *Queue) Wake() int64 { return q.wake }

// Expire takes records back from workers that took too long, and finds out which others can be delivered by now.
func (q *Queue) Expire(now int64, out *Commands) {
	if q.wake == 0 || q.wake > now {
		return
	}
	// Only the earliest wake time is stored, so the loops below compute the next one from all that is still pending.
	// Any record may have become due, so the scan starts over too.
	q.wake = 0
	q.scanFrom = 0
	for _, w := range q.workers {
		if w.restsUntil > now {
			q.wakeAt(w.restsUntil)
		}
	}
	q.expireRemoved(now)
	for i := range q.live {
		r := &q.live[i]
		if r.worker != nil && r.due <= now {
			q.restWorker(r.worker, now)
			q.failUnanswered(i, now, "no answer within the ack wait")
		}
		if r.due > now && !r.dead {
			q.wakeAt(r.due)
		}
	}
	if len(q.live) == 0 {
		// An idle queue should take little memory.
		q.live = nil
		q.spare = nil
	}
	q.noteFailures(out)
}

// Dead is a record that becomes a dead letter or a failed job.
type Dead struct {
	Offset     uint64
	Deliveries uint32
	Reason     string
	Round      uint64 // see Consumer.Round
}

// AsReason returns the reason under which a queue keeps the record as a failed job.
func (d Dead) AsReason() Reason {
	return Reason{Range: Range{d.Offset, d.Offset + 1}, Deliveries: d.Deliveries, Text: d.Reason}
}

// Dead returns the records that the caller has to publish as dead letters, at most limit. It then has to call Buried
// for each.
func (q *Queue) Dead(limit int) (all []Dead) {
	if len(q.dead) == 0 {
		return nil
	}
	for i := 0; i < len(q.live) && len(all) < limit; i++ {
		if r := &q.live[i]; r.dead {
			all = append(all, q.deadOf(r))
		}
	}
	return all
}

func (q *Queue) deadOf(r *record) Dead {
	return Dead{Offset: r.offset, Deliveries: r.deliveries, Reason: q.dead[r.offset], Round: q.consumer.Round(r.offset)}
}

// Buried marks the record at offset as done, after the caller has published its dead letter, if any. With KeepsFailed,
// it becomes a failed job.
func (q *Queue) Buried(offset uint64, out *Commands) {
	if i, found := q.find(offset); found && q.live[i].dead {
		q.end(i, out)
	}
}

// end finishes live[i]. If the record is dead and the queue keeps such jobs, it becomes a failed job.
func (q *Queue) end(i int, out *Commands) {
	if r := &q.live[i]; r.dead && q.KeepsFailed != nil && q.KeepsFailed() {
		out.Keep(q.consumer.ID, q.deadOf(r).AsReason())
	}
	q.finish(i, i+1, out)
}

// Settle applies a worker's answer, such as an ack, to the records of r. held is false if the worker has none of them,
// or if some are with another worker or wait for one. The outcome counts for those that it has.
func (q *Queue) Settle(w *Worker, r Range, c *wire.Consumed, now int64, out *Commands) (held bool) {
	if c.Outcome == wire.OutcomeReturn {
		q.restWorker(w, now) // a worker that returns records should not get them straight back
	} else {
		w.Ready()
	}
	i, _ := q.find(r.Start)
	got := 0         // the records of r that w has
	foreign := false // r has open records that w does not have
	for i < len(q.live) && q.live[i].offset < r.End {
		if q.live[i].worker != w {
			foreign = true
			i++
			continue
		}
		// live[i:j] are consecutive records that w has.
		j := i + 1
		for j < len(q.live) && q.live[j].offset < r.End && q.live[j].worker == w {
			j++
		}
		got += j - i
		switch c.Outcome {
		case wire.OutcomeDone:
			first := q.live[i].offset
			q.finish(i, j, out)
			i, _ = q.find(first) // a reopened record of one of their keys may have come before them
			continue
		case wire.OutcomeExtend:
			until := now + cmp.Or(c.Delay.Milliseconds(), q.ackWait())
			for k := range q.live[i:j] {
				q.live[i+k].due = until
			}
			q.wakeAt(until)
		case wire.OutcomeBegun:
			for k := range q.live[i:j] {
				q.live[i+k].begun = true
			}
		case wire.OutcomeReturn:
			for ; i < j; i++ {
				q.live[i].deliveries-- // a returned delivery does not count toward MaxDeliveries
				q.requeue(i, now, now)
			}
		default: // the delivery has failed
			for ; i < j; i++ {
				if c.Outcome == wire.OutcomeReject {
					q.deadLetter(i, c.Reason)
				} else {
					delay := cmp.Or(c.Delay, q.backoff(q.live[i].deliveries))
					q.fail(i, now+delay.Milliseconds(), now, c.Reason)
				}
			}
		}
		i = j
	}
	failed := c.Outcome == wire.OutcomeRetry || c.Outcome == wire.OutcomeReject
	if got > 0 && failed {
		q.noteFailures(out)
	}
	got += q.settleRemoved(w, r, c, now)
	return got > 0 && !foreign
}

// backoff returns the delay before the next delivery of a record that has had this many. The last value of the setting
// Backoff repeats.
func (q *Queue) backoff(deliveries uint32) time.Duration {
	waits := q.consumer.Config.Backoff
	if len(waits) == 0 {
		return DefaultBackoff
	}
	return waits[min(int(max(deliveries, 1)), len(waits))-1]
}
