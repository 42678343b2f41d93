package consumers

import "slices"

// finish removes live[i:j] and notes that they are done, together with all records around them that are.
func (q *Queue) finish(i, j int, out *Commands) {
	for k := i; k < j; k++ {
		q.leaveHand(&q.live[k])
	}
	for k := i; k < j; k++ {
		if key := q.live[k].key; key != 0 {
			q.passKey(k, key)
		}
	}
	q.remove(i, j)
	done := Range{0, q.next}
	if i > 0 {
		done.Start = q.live[i-1].offset + 1
	}
	if i < len(q.live) {
		done.End = q.live[i].offset
	}
	out.Done(q.consumer.ID, done)
}

// passKey takes live[i] out of its key. The next record of the key may then be given out.
func (q *Queue) passKey(i int, key uint64) {
	k := q.keys[key]
	if k.count--; k.count == 0 {
		delete(q.keys, key)
		return
	}
	if k.first == q.live[i].offset {
		for i++; q.live[i].key != key; i++ {
		}
		r := &q.live[i]
		k.first, r.blocked = r.offset, false
		if !r.dead {
			q.look = min(q.look, i)
			if r.due != 0 {
				q.wakeAt(r.due)
			}
		}
	}
	q.keys[key] = k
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
	switch {
	case q.look >= j:
		q.look -= n
	case q.look > i:
		q.look = i
	}
	if len(q.live) == 0 {
		q.live, q.look = q.spare[:0], 0
	}
}

// leaveHand takes the record from its worker, if one has it.
func (q *Queue) leaveHand(r *record) {
	if r.worker != nil {
		r.worker.held--
		q.held--
		r.worker = nil
	}
}

// free has live[i] wait for a worker, until due.
func (q *Queue) free(i int, due, now int64) {
	r := &q.live[i]
	q.leaveHand(r)
	r.due = due
	q.look = min(q.look, i)
	if due > now {
		q.wakeAt(due)
	}
}

// fail notes that a delivery of live[i] has failed. It may be given out again from due on, unless it had its last delivery.
func (q *Queue) fail(i int, due, now int64, reason string) {
	if q.exhausted(q.live[i].deliveries) {
		q.bury(i, reason)
		return
	}
	q.free(i, due, now)
	q.noteFailure(&q.live[i], false, "") // only a dead letter needs the reason
}

// unanswered notes that a worker has not answered for live[i]. A worker that gets a record again says when it begins with it. If it has not, the
// delivery does not count: the record may have waited behind others.
func (q *Queue) unanswered(i int, now int64, reason string) {
	if r := &q.live[i]; r.deliveries > 1 && !r.begun {
		r.deliveries--
		q.free(i, now, now)
		return
	}
	q.fail(i, now, now, reason)
}

// bury has live[i] become a dead letter.
func (q *Queue) bury(i int, reason string) {
	r := &q.live[i]
	q.leaveHand(r)
	r.dead, r.due = true, 0
	q.dead[r.offset] = reason
	q.noteFailure(r, true, reason)
}

func (q *Queue) noteFailure(r *record, rejected bool, reason string) {
	f := Failure{Offset: r.offset, Count: 1, Deliveries: r.deliveries, Due: r.due, Rejected: rejected, Reason: reason}
	if n := len(q.failures); n > 0 {
		last := q.failures[n-1]
		last.Offset, last.Count = last.end(), 1
		if last == f {
			q.failures[n-1].Count++
			return
		}
	}
	q.failures = append(q.failures, f)
}

// noteFailures appends the failures to out.
func (q *Queue) noteFailures(out *Commands) {
	for i := range q.failures {
		out.Failed(q.consumer.ID, &q.failures[i])
	}
	q.failures = nil
}

func (q *Queue) wakeAt(t int64) {
	if q.wake == 0 || t < q.wake {
		q.wake = max(t, 1)
	}
}

// Wake returns when the caller has to call Expire, in Unix ms; 0: not until something else happens.
func (q *Queue) Wake() int64 { return q.wake }

// Expire takes records back from workers that took too long, and finds out which others can be given out by now.
func (q *Queue) Expire(now int64, out *Commands) {
	if q.wake == 0 || q.wake > now {
		return
	}
	q.wake, q.look = 0, 0
	for _, w := range q.workers {
		if w.rest > now {
			q.wakeAt(w.rest)
		}
	}
	for i := range q.live {
		r := &q.live[i]
		if r.worker != nil && r.due <= now {
			q.restWorker(r.worker, now)
			q.unanswered(i, now, "no answer within the ack wait")
		}
		if r.due > now && !r.blocked && !r.dead {
			q.wakeAt(r.due)
		}
	}
	if len(q.live) == 0 {
		q.live, q.spare = nil, nil // an idle queue takes little memory
	}
	q.noteFailures(out)
}

// Dead is a record that becomes a dead letter.
type Dead struct {
	Offset     uint64
	Deliveries uint32
	Reason     string
}

// Dead returns the records that the caller has to publish as dead letters, at most limit. It then has to call Buried for each.
func (q *Queue) Dead(limit int) (all []Dead) {
	if len(q.dead) == 0 {
		return nil
	}
	for i := 0; i < len(q.live) && len(all) < limit; i++ {
		if r := &q.live[i]; r.dead {
			all = append(all, Dead{r.offset, r.deliveries, q.dead[r.offset]})
		}
	}
	return all
}

// Buried notes that the record at offset is a dead letter by now.
func (q *Queue) Buried(offset uint64, out *Commands) {
	if i, found := q.find(offset); found && q.live[i].dead {
		delete(q.dead, offset)
		q.finish(i, i+1, out)
	}
}
