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
	Finished []uint64 // records that Done has for the first time, without those that the filters leave out
	Acked    []uint64 // records that a client has acknowledged or terminated
}

// unsaved is what a ledger needs to make the next Update.
type unsaved struct {
	saves   bool // the consumer's state is stored in the cluster, not only in memory
	update  Update
	from    uint64 // all records below it are finished or lost
	through uint64 // earlier updates have all finished records below this offset, except for update.Finished
	changed bool   // there is something to store
	urgent  bool   // a NAK with a delay is not stored yet
}

func (l *Ledger) noteFinished(offset uint64) {
	l.changed = true
	if l.saves {
		l.update.Finished = append(l.update.Finished, offset)
	}
}

func (l *Ledger) noteAcked(offset uint64) {
	l.clearExhausted(offset)
	l.changed = true
	if l.saves {
		l.update.Acked = append(l.update.Acked, offset)
	}
}

// BeginSaving is called when the cluster has just created the stored consumer, at the offset From.
// From then on, Take returns the changes.
func (l *Ledger) BeginSaving() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.saves = true
	l.changed = l.Delivered.Consumer > 0 || len(l.cursor.Only) > 0
}

// Unsaved reports whether there are changes for Take, and whether they should be stored at once. A NAK with a delay is
// always urgent. Acks are urgent if eager is set.
func (l *Ledger) Unsaved(eager bool) (some, urgent bool) {
	some = l.saves && l.changed
	urgent = l.saves && (l.urgent || (eager && len(l.update.Acked) > 0))
	return some, urgent
}

// Saves reports whether the consumer's state is stored in the cluster, not only in memory.
func (l *Ledger) Saves() bool { return l.saves }

// From returns the offset below which all records are finished.
func (l *Ledger) From() uint64 { return l.from }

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
	if x := l.index; x.Deleted > l.from {
		l.from = x.Deleted
		l.changed = true
		if l.cursor.Left == 0 && len(l.pending) == 0 {
			l.from = max(l.from, x.Next)
		}
	}
}

// passedBytes is how much of the log a filter leaves out before the position is stored, for each consumer of the stream.
const passedBytes = 1 << 20

// notePassedLocked has the position stored if the cursor has passed many records. The next leader reads from there.
func (l *Ledger) notePassedLocked() {
	x := l.index
	next := l.cursor.Next
	passed := x.Skipped.Records(max(l.from, l.through), next)
	if x.Seen > 0 && passed*(x.Bytes/x.Seen) > passedBytes*uint64(len(x.Cursors)) {
		l.changed = l.changed || l.unreportedLoss.Start >= l.unreportedLoss.End // the next leader has to find a loss again
	}
}

// openFromLocked returns the first record from an offset on that is pending or that the cursor has put aside. If there
// is none, it returns where the cursor is.
func (l *Ledger) openFromLocked(offset uint64) uint64 {
	open := l.cursor.Next
	if at, _ := l.search(offset); at < len(l.pending) {
		open = min(open, l.pending[at].offset)
	}
	if at, _ := slices.BinarySearch(l.cursor.Only, offset); at < len(l.cursor.Only) {
		open = min(open, l.cursor.Only[at])
	}
	return open
}

// gapLocked returns the range from after the last open record below an offset to the next open one.
func (l *Ledger) gapLocked(offset uint64) consumers.Range {
	gap := consumers.Range{End: l.openFromLocked(offset)}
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
	l.from = max(l.from, l.openFromLocked(0))
	u.Done = []consumers.Range{{End: l.from}}
	at := l.from
	cover := func(offset uint64) {
		gap := l.gapLocked(offset)
		at = gap.End + 1
		if !gap.Empty() {
			u.Done = append(u.Done, gap)
		}
	}
	slices.Sort(u.Finished)
	for _, offset := range u.Finished {
		if offset >= at && offset < l.through {
			cover(offset)
		}
	}
	for at = max(at, l.through); at < l.cursor.Next; {
		cover(at)
	}
	for _, d := range l.pending {
		if !d.saved {
			d.saved = true
			due := d.due.Add(time.Millisecond - 1).UnixMilli() // never too early
			u.Failures = append(u.Failures, consumers.Failure{
				Offset:     d.offset,
				Count:      1,
				Deliveries: uint32(d.count),
				Due:        max(due, 0),
				Reason:     d.why,
				Number:     d.number,
			})
		}
	}
	positions := [5]uint64{l.Delivered.Consumer, l.Delivered.Stream, l.floor.Consumer, l.floor.Stream, l.from}
	u.Mark = external.Mark{Positions: positions, Older: l.olderExhausted, Spent: l.exhausted}.Encode()
	l.unsaved = unsaved{saves: l.saves, from: l.from, through: l.cursor.Next}
	return &u
}

// Return takes back an update that could not be stored. The next one has all of it.
func (l *Ledger) Return(u *Update) {
	l.update.Finished = append(u.Finished, l.update.Finished...)
	l.update.Acked = append(u.Acked, l.update.Acked...)
	l.update.Lost.Add(u.Lost)
	l.update.Told = max(l.update.Told, u.Told)
	l.through = 0
	l.changed = true
	for _, d := range l.pending {
		d.saved = false
	}
}

// Needs returns from which offset on RestoreLocked needs the index.
func Needs(k *external.Kept) uint64 {
	if k.Mark == "" && k.Note == "" { // it counts the earlier deliveries
		return 0
	}
	return k.From
}

// RestoreLocked sets the ledger to the state k that the cluster has stored.
func (l *Ledger) RestoreLocked(x *subjectindex.Index, k *external.Kept) {
	c := &l.cursor
	l.index = x
	l.resumed = x.Next
	l.from = k.From
	l.through = k.To
	l.saves = true
	open := slices.Clone(k.Open)
	to := k.To
	for _, f := range k.Failures {
		if f.Number == 0 || f.Offset >= x.Next { // of a native worker
			continue
		}
		open = slices.AppendSeq(open, x.Skipped.Used(to, f.Offset+1).All)
		to = max(to, f.Offset+1)
		d := l.add(f.Offset, f.Number)
		d.count = max(int(f.Deliveries), 1)
		d.why = f.Reason
		if d.why != "" {
			d.failed = d.count
		}
		l.extend(d, time.UnixMilli(f.Due))
		d.saved = true
		l.changed = false
	}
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

	m, marked := external.DecodeMark(k.Mark)
	at := m.Positions
	switch {
	case marked:
		l.Delivered = jsapi.Place{Consumer: at[0], Stream: at[1]}
		l.floor = jsapi.Place{Consumer: at[2], Stream: at[3]}
		l.olderExhausted = m.Older
		l.exhausted = m.Spent
	case k.Note == "": // its settings are in the catalog, and it has no counts
		l.Delivered = jsapi.Place{Consumer: x.Count(0, c.Want) - c.Left, Stream: to}
		l.floor.Consumer = l.Delivered.Consumer
	}
	if k.From > at[4] { // the consumer has not finished these records itself
		if !marked || k.From > x.Floor() { // an operator has, and not retention
			l.Delivered.Stream = max(l.Delivered.Stream, k.From)
		}
		l.floor = l.Delivered
		if len(l.pending) > 0 {
			l.floor = jsapi.Place{Consumer: l.pending[0].number - 1, Stream: l.pending[0].offset}
		}
	}
	l.hidden = x.Hidden() + 1 // so that it sweeps
	l.sweepLocked()
}
