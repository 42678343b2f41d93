package consumers

import (
	"slices"
)

// This file handles the records of a Queue that a redrive has reopened. The queue has passed their offsets, and may be
// processing later records of their keys. So they are outside its order: they wait for any record of their key that the
// queue has, and only Commands.Finish marks them as done.

// Reopen tells the queue of the records that a command has just reopened; see Watcher.
func (q *Queue) Reopen(all []Range) {
	q.again.addAll(all)
	q.readsAgain = false // the caller's read may begin after some of them
}

// offerAgain is Offer for a reopened record.
func (q *Queue) offerAgain(offset, key uint64, now int64) (more bool) {
	q.next = max(q.next, offset+1)
	if !q.readsAgain || !q.again.has(offset) {
		return true
	}
	if q.crowded() {
		q.readsAgain = false
		return false
	}
	q.missing = append(q.missing, q.again.remove(Range{End: offset})...)
	r := q.admitAgain(offset, key)
	if r != nil && q.ready(r, now) {
		q.wanted--
	}
	return q.wanted > 0
}

// admitAgain moves a record from again to live, and returns it. It returns nil if the record has to wait for its key.
func (q *Queue) admitAgain(offset, key uint64) *record {
	q.again.remove(Range{offset, offset + 1})
	if _, found := q.find(offset); found || q.keys[key].has(offset) {
		return nil // the queue had not learnt that the record was done
	}
	if _, taken := q.keys[key]; taken {
		q.block(offset, key)
		return nil
	}
	if key != 0 {
		q.keys[key] = nil
	}
	return q.admit(record{offset: offset, from: offset, key: key})
}

// endRead marks the reopened records as done that a read up to an offset has not found: they are erased, have expired,
// or do not match the filters.
func (q *Queue) endRead(to uint64, out *Commands) {
	if q.readsAgain {
		q.missing = append(q.missing, q.again.remove(Range{End: to})...)
	}
	for _, r := range q.missing {
		out.Finish(q.consumer, r)
	}
	q.missing = nil
	q.readsAgain = false
}

// claimAgain prepares the claim of a reopened record. The record takes the turn of its key, unless a worker has another
// record of that key.
func (q *Queue) claimAgain(offset, key uint64) {
	q.admitAgain(offset, key)
	if !q.keys[key].has(offset) {
		return
	}
	i := slices.IndexFunc(q.live, func(r record) bool { return r.key == key })
	first := q.live[i]
	if first.worker != nil || first.dead {
		return
	}
	if first.from < first.offset {
		q.gaps = append(q.gaps, Range{first.from, first.offset})
	}
	q.remove(i, i+1)
	q.block(first.offset, key)
	later := q.keys[key]
	q.runs -= len(later)
	later.remove(Range{offset, offset + 1})
	q.runs += len(later)
	q.keys[key] = later
	q.blocked--
	q.admit(record{offset: offset, from: offset, key: key})
}
