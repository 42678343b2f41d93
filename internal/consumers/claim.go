package consumers

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Unoffered returns the first unprocessed offset that the caller has not passed to Offer yet.
func (q *Queue) Unoffered() uint64 { return q.consumer.Next(q.next) }

// Claim handles a worker's claim that an earlier leader gave it a record. The worker then holds the record, or the
// record is done if the claim is an ack. The caller must have passed the record to Offer. Claim returns false if the
// queue had no room for the record, or if the claimed delivery is over. A claim for a record that is done succeeds and
// changes nothing.
func (q *Queue) Claim(w *Worker, offset, key uint64, c *wire.Claim, now int64, out *Commands) bool {
	q.finishBefore(offset, key, out)
	i, open := q.find(offset)
	if !open {
		return offset < q.next || q.consumer.Next(offset) != offset
	}
	switch r := &q.live[i]; {
	case r.dead:
		return false
	case c.Deliveries == 0: // an ack
		// It counts even if a worker holds the record: that worker may have a Nak of an earlier delivery to send.
		q.finish(i, i+1, out)
	case c.Deliveries <= r.deliveries:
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
// a key as soon as the one before is acked, and may stop before it has replicated that ack.
func (q *Queue) finishBefore(offset, key uint64, out *Commands) {
	if q.keys[key].next(offset) == offset {
		return
	}
	i := slices.IndexFunc(q.live, func(r record) bool { return r.key == key })
	for q.live[i].offset < offset {
		next := q.keys[key][0].Start
		q.finish(i, i+1, out)
		i, _ = q.find(next)
	}
}
