package consumers

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Unoffered returns the first unprocessed offset that the caller has not passed to Offer yet.
func (q *Queue) Unoffered() uint64 { return q.consumer.Next(q.next) }

// Claim handles a worker's claim that an earlier leader gave it a record. The worker then holds the record, or the
// record is done if the claim is an ack. The caller must have passed the record to Offer.
//
// Claim returns false if the queue had no room for the record, if the record is becoming a dead letter, or if the queue
// knows of the claimed delivery or a later one already. A claim for a record that is done succeeds and changes nothing.
func (q *Queue) Claim(w *Worker, offset, key uint64, c *wire.Claim, now int64, out *Commands) bool {
	if q.consumer.jobs.reopened.has(offset) {
		// Its turn proves nothing about the other records of its key.
		if q.again.has(offset) || q.keys[key].has(offset) {
			q.claimAgain(offset, key)
		}
	} else {
		q.finishBefore(offset, key, out)
	}
	if q.keys[key].has(offset) { // a redrive has changed the order of the key, and another record has its turn
		return false
	}
	i, found := q.find(offset)
	if !found {
		// The record is done if the queue has read past it, or if the replicated state says so. If neither holds, Offer
		// has refused the record because the queue is full.
		return offset < q.next || q.consumer.Next(offset) != offset
	}
	switch r := &q.live[i]; {
	case r.dead:
		// The record is rejected or has used up its deliveries, and its dead letter may be published already.
		return false
	case c.Deliveries == 0: // an ack
		// The ack counts even if another worker has claimed the record. That worker may hold only an earlier delivery
		// that has failed, and not have sent its Nak yet. Refusing the ack would redeliver a processed record.
		q.finish(i, i+1, out)
	case c.Deliveries <= r.deliveries:
		// The claimed delivery has failed already, or a worker has this delivery or a later one.
		return false
	default:
		q.unassign(r) // take it from a worker with an earlier delivery
		r.worker = w
		r.deliveries = c.Deliveries
		r.begun = true
		r.due = now + c.Wait.Milliseconds()
		w.held++
		q.held++
		q.wakeAt(r.due)
	}
	return true
}

// finishBefore marks the earlier records with the key of a claimed record as done. A leader delivers the next record of
// a key as soon as the one before is acked, and may stop before it has replicated that ack. So the claim proves that
// the earlier records were processed, or have failed for good. It proves nothing about a reopened record.
func (q *Queue) finishBefore(offset, key uint64, out *Commands) {
	if q.keys[key].next(offset) == offset {
		// The claimed record is not among those that wait for an earlier record of the key.
		return
	}
	// A key with waiting records always has exactly one record in live. Each finish moves the first waiting record
	// there, so the loop ends at the claimed record at the latest. Until then, q.keys[key] is not empty.
	i := slices.IndexFunc(q.live, func(r record) bool { return r.key == key })
	for q.live[i].offset < offset && !q.consumer.jobs.reopened.has(q.live[i].offset) {
		successor := q.keys[key][0].Start // read it first: finish takes it out of q.keys
		q.end(i, out)
		i, _ = q.find(successor)
	}
}
