package nats

import (
	"fmt"
	"time"
)

// Loss is Count records in [Start, End) that retention has deleted before a consumer came to them.
type Loss struct{ Start, End, Count uint64 }

// loss is Count records in [Start, End) that retention has deleted before a cursor came to them.
type loss struct{ Start, End, Count uint64 }

// add widens the loss so that it includes another one.
func (l *loss) add(more loss) {
	switch {
	case more.Start >= more.End:
	case l.Start >= l.End:
		*l = more
	default:
		*l = loss{min(l.Start, more.Start), max(l.End, more.End), l.Count + more.Count}
	}
}

// LossLog is a Log that remembers what durable consumers have lost.
type LossLog interface {
	// Lose finishes all records below lost.End and counts the loss. It also notes that a client knows of the losses below told.
	Lose(name string, id uint64, lost Loss, told uint64) error
}

// missedHeader tells a client of a loss. The next message of the consumer has it. A status would end the fetches of many clients with an error.
const missedHeader = "Tidewire-Missed"

// noteDeleted notes that the log begins at start, and that clients see the records from first on. Call it before the index learns of newer records.
func (x *index) noteDeleted(start, first uint64) {
	if unread := max(x.next, x.deleted); unread < start { // nobody knows the subjects of these
		for c := range x.cursors {
			from := max(c.next, unread)
			c.missed.add(loss{from, start, start - from})
		}
	}
	x.deleted = max(x.deleted, start, first)
}

// missedSince returns what a durable consumer has lost while it did not run. It has finished with the records below to, except for open.
func (x *index) missedSince(open []uint64, to uint64) (missed loss) {
	for _, offset := range open {
		if offset < x.deleted {
			missed.add(loss{offset, offset + 1, 1})
		}
	}
	missed.add(loss{to, x.deleted, x.deleted - to})
	return missed
}

// takeMissedLocked takes over what the cursor has missed. The caller holds stream.mu.
func (k *consumer) takeMissedLocked() {
	if missed := k.cursor.missed; missed.Count > 0 {
		k.cursor.missed = loss{}
		k.untold.add(missed)
		k.progress.lost.add(missed)
		k.progress.changed(time.Now())
	}
}

// followRetention keeps the stored position at the start of the stream or above. Otherwise records that the filter has left out would count as lost
// after a restart.
func (k *consumer) followRetention(now time.Time) {
	k.stream.mu.Lock()
	defer k.stream.mu.Unlock()
	k.takeMissedLocked()
	if x, p := k.stream.index, &k.progress; x.deleted > p.floor {
		if p.floor = x.deleted; k.cursor.left == 0 && len(k.pending) == 0 {
			p.floor = max(p.floor, x.next)
		}
		p.changed(now)
	}
}

// withMissed adds the header that tells of lost records, if there are any. It has the first and the last sequence.
func (k *consumer) withMissed(head []byte) []byte {
	k.stream.mu.Lock()
	k.takeMissedLocked()
	k.stream.mu.Unlock()
	if k.untold.Start >= k.untold.End {
		return head
	}
	return withHeader(head, missedHeader, fmt.Sprintf("%d-%d", sequence(k.untold.Start), sequence(k.untold.End-1)))
}

// toldMissed notes that a client has got the message with that header.
func (k *consumer) toldMissed(now time.Time) {
	if k.untold.Start < k.untold.End {
		k.progress.told, k.untold = k.untold.End, loss{}
		k.progress.changed(now)
	}
}
