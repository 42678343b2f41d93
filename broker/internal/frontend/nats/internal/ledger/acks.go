package ledger

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
)

// Acknowledge notes that a client has finished with a record; if the consumer says so, with all before it. If the record was pending, it returns
// for how long the client had it.
func (l *Ledger) Acknowledge(a *jsapi.Ack, now time.Time) (took time.Duration, pending bool) {
	if l.config.Ack == "none" {
		return 0, false
	}
	l.floor.Active = now
	d := l.adopt(a, now)
	if d == nil {
		l.acknowledgeLate(a.Offset)
	} else {
		took = now.Sub(d.due.Add(-l.config.Wait(d.count)))
	}
	if l.config.Ack == "all" {
		l.acknowledgeBelow(a.Offset)
	}
	if d != nil {
		l.finish(d)
		l.acked(d.offset)
		if l.config.Ack == "all" {
			l.floor.Consumer = min(a.Number, l.Delivered.Consumer)
		}
	}
	return max(took, 0), d != nil
}

// acknowledgeLate takes the ack of a record that is not pending. The consumer may have given it up, and a work queue still has it.
func (l *Ledger) acknowledgeLate(offset uint64) {
	l.unspend(offset)
	l.mu.Lock()
	defer l.mu.Unlock()
	if offset >= l.index.From && l.wantsLocked(offset) && l.openFromLocked(offset) > offset {
		l.acked(offset)
	}
}

func (l *Ledger) acknowledgeBelow(offset uint64) {
	for len(l.pending) > 0 && l.pending[0].offset < offset {
		l.acked(l.pending[0].offset)
		l.finish(l.pending[0])
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := &l.cursor; offset < l.resumed && len(c.Only) > 0 && c.Only[0] < offset; c.Only, c.Left = c.Only[1:], c.Left-1 {
		l.done(c.Only[0])
		l.acked(c.Only[0])
	}
}

// adopt returns the pending record that an ack names, or nil. An earlier leader may have delivered it without storing that. Then the ack tells
// what this one does not know.
func (l *Ledger) adopt(a *jsapi.Ack, now time.Time) *delivery {
	d := l.find(a.Offset)
	if a.Offset >= l.resumed || l.config.Ack == "none" {
		return d
	}
	if d == nil {
		if !l.takeEarlier(a.Offset) {
			return nil
		}
		d = l.add(a.Offset, max(a.Number, 1))
		l.Delivered.Consumer = max(l.Delivered.Consumer, d.number)
		l.Delivered.Stream = max(l.Delivered.Stream, a.Offset+1)
	}
	if count := max(a.Deliveries, 1); count > d.count {
		d.count = count
		l.Delivered.Consumer = max(l.Delivered.Consumer, a.Number)
		l.extend(d, now.Add(l.config.Wait(count)))
	}
	return d
}

// takeEarlier takes a record out of those that the cursor has left. It returns false if it is not among them.
func (l *Ledger) takeEarlier(offset uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.cursor
	for l.wantsLocked(offset) && c.Next <= offset {
		at, _ := l.index.Peek(c)
		l.untold.Add(l.index.LostIn(c.Next, at))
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

// Refuse has a record be delivered again, at once or after the delay of the ack.
func (l *Ledger) Refuse(a *jsapi.Ack, now time.Time) {
	d := l.adopt(a, now)
	if d == nil || d.leaving {
		return
	}
	l.fail(d, "NAK")
	if a.Delay > 0 {
		l.unqueue(d)
		l.extend(d, now.Add(a.Delay))
		l.urgent = true
	} else if !d.queued {
		d.queued = true
		l.again = append(l.again, d)
	}
}

// Extend gives a client that still works on a record another ack wait.
func (l *Ledger) Extend(a *jsapi.Ack, now time.Time) {
	if d := l.adopt(a, now); d != nil {
		l.extend(d, now.Add(l.config.Wait(d.count)))
	}
}

// Terminate stops the deliveries of a record. It returns false if the consumer has finished with it. Otherwise the caller goes on with Acknowledge,
// when the advisory is stored.
func (l *Ledger) Terminate(a *jsapi.Ack, now time.Time) bool {
	d := l.adopt(a, now)
	if d != nil {
		l.unqueue(d)
		d.leaving = true
	}
	return d != nil || l.config.MaxDeliver != 1 && l.unspend(a.Offset)
}

// Leaving reports whether a record waits until its advisory is stored.
func (l *Ledger) Leaving(offset uint64) bool {
	d := l.find(offset)
	return d != nil && d.leaving
}

// unspend forgets that a record has used up max_deliver. It returns false if it has not.
func (l *Ledger) unspend(offset uint64) bool {
	at, found := slices.BinarySearch(l.spent, offset)
	if found {
		l.spent = slices.Delete(l.spent, at, at+1)
		l.changed = true
	}
	return found
}

// GaveUp reports whether a record may have used up max_deliver.
func (l *Ledger) GaveUp(offset uint64) bool {
	_, found := slices.BinarySearch(l.spent, offset)
	return found || l.older.Start <= offset && offset < l.older.End
}
