package ledger

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/consumers"
)

// Update has the changes of a ledger that the cluster has not stored yet.
type Update struct {
	external.Progress
	Finished []uint64 // records that are in Progress.Done for the first time, without those that the filters leave out
	Acked    []uint64 // records that a client has acknowledged or terminated
}

// unsaved is what a ledger needs to make the next Update.
type unsaved struct {
	isStored      bool // the consumer's state is stored in the cluster, not only in memory
	update        Update
	finishedBelow uint64 // all records below it are finished or lost
	savedThrough  uint64 // earlier updates have all finished records below this offset, except for update.Finished
	changed       bool   // there is something to store
	urgent        bool   // a NAK with a delay is not stored yet
}

func (l *Ledger) noteFinished(offset uint64) {
	l.changed = true
	if l.isStored {
		l.update.Finished = append(l.update.Finished, offset)
	}
}

func (l *Ledger) noteAcked(offset uint64) {
	l.clearExhausted(offset)
	l.changed = true
	if l.isStored {
		l.update.Acked = append(l.update.Acked, offset)
	}
}

// BeginSaving is called when the cluster has just created the stored consumer, at the offset From.
// From then on, Take returns the changes.
func (l *Ledger) BeginSaving() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isStored = true
	l.changed = l.Delivered.Consumer > 0 || len(l.cursor.Only) > 0
}

// Unsaved reports whether there are changes for Take, and whether they should be stored at once. A NAK with a delay is
// always urgent. Acks are urgent only if the caller says so.
func (l *Ledger) Unsaved(acksAreUrgent bool) (some, urgent bool) {
	some = l.isStored && l.changed
	urgent = l.isStored && (l.urgent || (acksAreUrgent && len(l.update.Acked) > 0))
	return some, urgent
}

// Saves reports whether the consumer's state is stored in the cluster, not only in memory.
func (l *Ledger) Saves() bool { return l.isStored }

// From returns the offset below which all records are finished.
func (l *Ledger) From() uint64 { return l.finishedBelow }

// takeMissedLocked moves the losses that the cursor has noticed to the next update, and to the next message.
func (l *Ledger) takeMissedLocked() {
	if missed := l.cursor.Missed; missed.Count > 0 {
		l.cursor.Missed = subjectindex.Loss{}
		l.changed = true
		l.unreportedLoss.Add(missed)
		l.update.Lost.Add(missed)
	}
}

// followRetentionLocked keeps the stored position at the start of the stream or above. Otherwise records that the
// filters have left out would count as lost after a restart.
func (l *Ledger) followRetentionLocked() {
	l.takeMissedLocked()
	if x := l.index; x.Deleted > l.finishedBelow {
		l.finishedBelow = x.Deleted
		l.changed = true
		if l.cursor.Left == 0 && len(l.pending) == 0 {
			// No record is open, so the consumer is also finished with everything up to the end of the index.
			l.finishedBelow = max(l.finishedBelow, x.Next)
		}
	}
}

// skippedBytesPerSave is how many bytes of the log a filtered consumer skips before it stores its position. It is
// multiplied by the number of the stream's consumers, so that together they do not store more often.
const skippedBytesPerSave = 1 << 20

// noteSkippedLocked marks the ledger as changed if the filters have skipped many records since the last update. Storing
// the position spares the next leader from reading them again.
func (l *Ledger) noteSkippedLocked() {
	x := l.index
	next := l.cursor.Next
	skipped := x.Skipped.Records(max(l.finishedBelow, l.savedThrough), next)
	if x.Seen == 0 {
		return
	}
	averageSize := x.Bytes / x.Seen
	// With an unreported loss, the stored position stays, so that the next leader finds the loss again.
	hasLoss := l.unreportedLoss.Start < l.unreportedLoss.End
	if skipped*averageSize > skippedBytesPerSave*uint64(len(x.Cursors)) && !hasLoss {
		l.changed = true
	}
}

// firstOpenLocked returns the first record from an offset on that is pending or listed in cursor.Only. If there is
// none, it returns cursor.Next.
func (l *Ledger) firstOpenLocked(offset uint64) uint64 {
	open := l.cursor.Next
	if at, _ := l.search(offset); at < len(l.pending) {
		open = min(open, l.pending[at].offset)
	}
	if at, _ := slices.BinarySearch(l.cursor.Only, offset); at < len(l.cursor.Only) {
		open = min(open, l.cursor.Only[at])
	}
	return open
}

// finishedRangeLocked returns the finished offsets around an offset: all between the nearest open records below and
// above.
func (l *Ledger) finishedRangeLocked(offset uint64) consumers.Range {
	gap := consumers.Range{End: l.firstOpenLocked(offset)}
	if at, _ := l.search(offset); at > 0 {
		gap.Start = l.pending[at-1].offset + 1
	}
	if at, _ := slices.BinarySearch(l.cursor.Only, offset); at > 0 {
		gap.Start = max(gap.Start, l.cursor.Only[at-1]+1)
	}
	return gap
}

// Take returns what has changed since the last call. If the caller cannot store it, it calls Return.
func (l *Ledger) Take() *Update {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.followRetentionLocked()
	u := l.update
	l.finishedBelow = max(l.finishedBelow, l.firstOpenLocked(0))
	// Done gets the range from the start, and each range between open records that has grown since the last update.
	u.Done = []consumers.Range{{End: l.finishedBelow}}
	at := l.finishedBelow // offsets below it need no further range
	addRangeAround := func(offset uint64) {
		gap := l.finishedRangeLocked(offset)
		at = gap.End + 1
		if !gap.Empty() {
			u.Done = append(u.Done, gap)
		}
	}
	// Below savedThrough, a range can have grown only around a record that was finished since the last update.
	slices.Sort(u.Finished)
	for _, offset := range u.Finished {
		if offset >= at && offset < l.savedThrough {
			addRangeAround(offset)
		}
	}
	// From savedThrough on, no range is stored yet, so all of them are added.
	for at = max(at, l.savedThrough); at < l.cursor.Next; {
		addRangeAround(at)
	}
	// The partition stores each pending record as a Failure, even if no delivery has failed.
	for _, d := range l.pending {
		if !d.saved {
			d.saved = true
			due := d.due.Add(time.Millisecond - 1).UnixMilli() // rounded up, so that it is never too early
			u.Failures = append(u.Failures, consumers.Failure{
				Offset:     d.offset,
				Count:      1,
				Deliveries: uint32(d.deliveries),
				Due:        max(due, 0),
				Reason:     d.failureReason,
				Number:     d.firstSequence,
			})
		}
	}
	positions := [5]uint64{l.Delivered.Consumer, l.Delivered.Stream, l.floor.Consumer, l.floor.Stream, l.finishedBelow}
	u.Mark = external.Mark{Positions: positions, Older: l.olderExhausted, Spent: l.exhausted}.Encode()
	l.unsaved = unsaved{isStored: l.isStored, finishedBelow: l.finishedBelow, savedThrough: l.cursor.Next}
	return &u
}

// Return takes back an update that could not be stored. The next one has all of it.
func (l *Ledger) Return(u *Update) {
	l.update.Finished = append(u.Finished, l.update.Finished...)
	l.update.Acked = append(u.Acked, l.update.Acked...)
	l.update.Lost.Add(u.Lost)
	l.update.Told = max(l.update.Told, u.Told)
	// The failed update had ranges that are not stored now. With 0, the next Take lists all ranges again.
	l.savedThrough = 0
	l.changed = true
	for _, d := range l.pending {
		d.saved = false
	}
}

// Needs returns from which offset on RestoreLocked needs the index.
func Needs(k *external.Kept) uint64 {
	if k.Mark == "" && k.Note == "" { // no counts are stored, so RestoreLocked counts the earlier records
		return 0
	}
	return k.From
}

// RestoreLocked sets the ledger to the state k that the cluster has stored.
func (l *Ledger) RestoreLocked(x *subjectindex.Index, k *external.Kept) {
	c := &l.cursor
	l.index = x
	l.inheritedEnd = x.Next
	l.finishedBelow = k.From
	l.savedThrough = k.To
	l.isStored = true

	// Restore the pending records.
	open := slices.Clone(k.Open)
	to := k.To
	for _, f := range k.Failures {
		if f.Number == 0 || f.Offset >= x.Next {
			// The failure is not a delivery of this consumer: a native worker has caused it, or the log does not have
			// the record.
			continue
		}
		open = slices.AppendSeq(open, x.Skipped.Used(to, f.Offset+1).All)
		to = max(to, f.Offset+1)
		d := l.add(f.Offset, f.Number)
		d.deliveries = max(int(f.Deliveries), 1)
		d.failureReason = f.Reason
		if d.failureReason != "" {
			d.failures = d.deliveries
		}
		l.setDue(d, time.UnixMilli(f.Due))
		d.saved = true
		l.changed = false // the record comes from the stored state, so there is nothing new to store
	}

	// Place the cursor. It first delivers the open records that are not pending. Note what was lost meanwhile.
	open = slices.DeleteFunc(open, func(offset uint64) bool { return l.find(offset) != nil })
	l.unreportedLoss = subjectindex.Loss{Start: k.Untold.Start, End: k.Untold.End}
	c.Next = max(to, x.First)
	c.Missed = x.MissedSince(open, to)
	if x.Unread(to) > 0 {
		c.Next = max(to, x.Deleted)
	}
	for _, r := range k.Left {
		l.unreportedLoss.Add(x.LostIn(r.Start, r.End))
	}
	l.unreportedLoss.Add(x.LostIn(k.To, to))
	for _, offset := range open {
		l.unreportedLoss.Add(x.LostIn(offset, offset+1))
		if l.wantsLocked(offset) {
			c.Only = append(c.Only, offset)
		}
	}
	x.Open(c)

	// Restore the sequences.
	m, marked := external.DecodeMark(k.Mark)
	positions := m.Positions // in the order that the package comment gives
	switch {
	case marked:
		l.Delivered = jsapi.SequencePair{Consumer: positions[0], Stream: positions[1]}
		l.floor = jsapi.SequencePair{Consumer: positions[2], Stream: positions[3]}
		l.olderExhausted = m.Older
		l.exhausted = m.Spent
	case k.Note == "":
		// The consumer's settings are in the catalog, and no counts are stored. Each matching record that the cursor
		// has passed counts as one delivery.
		l.Delivered = jsapi.SequencePair{Consumer: x.Count(0, c.Want) - c.Left, Stream: to}
		l.floor.Consumer = l.Delivered.Consumer
	}
	if k.From > positions[4] {
		// The stored start is above the ledger's last finishedBelow. So an operator or retention has moved the
		// consumer, and the sequences have to follow.
		if !marked || k.From > x.Floor() {
			// Only a move by an operator counts as delivered. Retention moves the consumer no further than the oldest
			// record.
			l.Delivered.Stream = max(l.Delivered.Stream, k.From)
		}
		l.floor = l.Delivered
		if len(l.pending) > 0 {
			l.floor = jsapi.SequencePair{Consumer: l.pending[0].firstSequence - 1, Stream: l.pending[0].offset}
		}
	}
	l.hiddenAtSweep = x.Hidden() + 1 // any other value than x.Hidden() forces the sweep
	l.sweepLocked()
}
