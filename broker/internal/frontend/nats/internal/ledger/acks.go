package ledger

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
)

// Acknowledge applies an ack for a record and, with the ack policy "all", for all records before it. If the record was
// pending, it returns how long the client had it.
func (l *Ledger) Acknowledge(a *jsapi.Ack, now time.Time) (took time.Duration, pending bool) {
	if l.config.Ack == "none" {
		return 0, false
	}
	l.floor.Active = now
	d := l.pendingFor(a, now)
	if d == nil {
		l.acknowledgeLate(a.Offset)
	} else {
		// The ledger keeps no delivery time. The due time minus the ack wait gives it.
		took = now.Sub(d.due.Add(-l.config.AckWaitFor(d.deliveries)))
	}
	if l.config.Ack == "all" {
		l.acknowledgeBelow(a.Offset)
	}
	if d != nil {
		l.finish(d)
		l.noteAcked(d.offset)
		if l.config.Ack == "all" {
			l.floor.Consumer = min(a.Number, l.Delivered.Consumer)
		}
	}
	return max(took, 0), d != nil
}

// acknowledgeLate applies the ack of a record that is not pending. The record may have used up max_deliver, in which case
// a work queue still has it.
func (l *Ledger) acknowledgeLate(offset uint64) {
	l.clearExhausted(offset)
	l.mu.Lock()
	defer l.mu.Unlock()
	inStream := offset >= l.index.From && l.wantsLocked(offset)
	if inStream && l.firstOpenLocked(offset) > offset {
		// The consumer has finished with the record, but the stream still has it.
		l.noteAcked(offset)
	}
}

// acknowledgeBelow acknowledges all records below offset, including those that an earlier leader may have delivered.
func (l *Ledger) acknowledgeBelow(offset uint64) {
	for len(l.pending) > 0 && l.pending[0].offset < offset {
		l.noteAcked(l.pending[0].offset)
		l.finish(l.pending[0])
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.cursor
	// An earlier leader may have delivered records that this ledger has in Only as still undelivered. If the acked
	// offset is one of that leader's, the ack covers them too.
	for offset < l.inheritedEnd && len(c.Only) > 0 && c.Only[0] < offset {
		l.noteFinished(c.Only[0])
		l.noteAcked(c.Only[0])
		c.Only = c.Only[1:]
		c.Left--
	}
}

// pendingFor returns the pending record that an ack names, or nil. An earlier leader may have delivered the record
// without storing that fact. Then pendingFor makes the record pending, with the delivery count and sequence from the
// ack's subject.
func (l *Ledger) pendingFor(a *jsapi.Ack, now time.Time) *delivery {
	d := l.find(a.Offset)
	if a.Offset >= l.inheritedEnd || l.config.Ack == "none" {
		return d
	}
	if d == nil {
		if !l.takeFromCursor(a.Offset) {
			return nil
		}
		d = l.add(a.Offset, max(a.Number, 1))
		l.Delivered.Consumer = max(l.Delivered.Consumer, d.firstSequence)
		l.Delivered.Stream = max(l.Delivered.Stream, a.Offset+1)
	}
	if count := max(a.Deliveries, 1); count > d.deliveries {
		// The ack is for a delivery that the ledger does not know of, so an earlier leader has made it.
		d.deliveries = count
		l.Delivered.Consumer = max(l.Delivered.Consumer, a.Number)
		l.setDue(d, now.Add(l.config.AckWaitFor(count)))
	}
	return d
}

// takeFromCursor removes a record from those that the cursor has yet to deliver. It returns false if it is not among
// them.
func (l *Ledger) takeFromCursor(offset uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.cursor
	// Move the cursor past the record. The records on the way go to c.Only, so they are still delivered.
	for l.wantsLocked(offset) && c.Next <= offset {
		at, _ := l.index.Peek(c)
		l.unreportedLoss.Add(l.index.LostIn(c.Next, at))
		c.Only = append(c.Only, at)
		c.Next = at + 1
	}
	at, found := slices.BinarySearch(c.Only, offset)
	if found {
		c.Only = slices.Delete(c.Only, at, at+1)
		c.Left--
	}
	return found
}

// Nak applies a NAK: the record is redelivered, at once or after the NAK's delay.
func (l *Ledger) Nak(a *jsapi.Ack, now time.Time) {
	d := l.pendingFor(a, now)
	if d == nil || d.awaitsAdvisory {
		return
	}
	l.fail(d, "NAK")
	if a.Delay > 0 {
		// An earlier NAK or an expired ack wait may have queued the record already. The delay overrides that.
		l.unqueue(d)
		l.setDue(d, now.Add(a.Delay))
		l.urgent = true
	} else if !d.queued {
		d.queued = true
		l.redeliver = append(l.redeliver, d)
	}
}

// Extend gives a client that still works on a record another ack wait.
func (l *Ledger) Extend(a *jsapi.Ack, now time.Time) {
	if d := l.pendingFor(a, now); d != nil {
		l.setDue(d, now.Add(l.config.AckWaitFor(d.deliveries)))
	}
}

// Terminate stops the deliveries of a record. It returns false if the consumer has already finished with the record.
// Otherwise the caller stores the advisory, and then calls Acknowledge.
func (l *Ledger) Terminate(a *jsapi.Ack, now time.Time) bool {
	d := l.pendingFor(a, now)
	if d != nil {
		l.unqueue(d)
		d.awaitsAdvisory = true
		return true
	}
	return l.config.MaxDeliver != 1 && l.clearExhausted(a.Offset)
}

// Leaving reports whether a record waits until its advisory is stored.
func (l *Ledger) Leaving(offset uint64) bool {
	d := l.find(offset)
	return d != nil && d.awaitsAdvisory
}

// clearExhausted forgets that a record has used up max_deliver. It returns false if it has not.
func (l *Ledger) clearExhausted(offset uint64) bool {
	at, found := slices.BinarySearch(l.exhausted, offset)
	if found {
		l.exhausted = slices.Delete(l.exhausted, at, at+1)
		l.changed = true
	}
	return found
}

// GaveUp reports whether a record may have used up max_deliver.
func (l *Ledger) GaveUp(offset uint64) bool {
	_, found := slices.BinarySearch(l.exhausted, offset)
	return found || (l.olderExhausted.Start <= offset && offset < l.olderExhausted.End)
}
