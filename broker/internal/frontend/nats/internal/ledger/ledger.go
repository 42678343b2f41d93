package ledger

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// Ledger has the state of one consumer. Only one goroutine at a time may use it. Its methods take the lock of the
// index, except for those whose names end in Locked.
type Ledger struct {
	// Exhausted is called for a record that has used up max_deliver. The record stays pending until GiveUp.
	Exhausted func(offset uint64, deliveries int)

	Delivered jsapi.Place // the number of deliveries, and the sequence of the newest record among them
	floor     jsapi.Place // the ack floor; it moves as in nats-server, so it can be lower than necessary

	mu     sync.Locker // guards index and cursor
	index  *subjectindex.Index
	cursor subjectindex.Cursor
	hidden uint64 // how many offsets of the index had no record at the last sweep
	config *jsapi.ConsumerConfig

	pending        []*delivery       // delivered and not acknowledged; ascending
	redeliver      []*delivery       // the pending records that are due for redelivery, in order
	due            time.Time         // no pending record is due before this time
	exhausted      []uint64          // the newest stored records that have used up max_deliver; ascending
	olderExhausted offsets.Range     // covers the exhausted records that do not fit into that list
	resumed        uint64            // an earlier leader may have delivered the records below this offset
	unreportedLoss subjectindex.Loss // lost records of which no client has been told yet

	unsaved
}

// delivery is a record that a client has got and has not acknowledged.
type delivery struct {
	offset  uint64
	number  uint64 // the consumer sequence of its first delivery
	count   int    // how often it was delivered
	due     time.Time
	failed  int    // how many deliveries have failed
	why     string // why the last delivery has failed
	queued  bool   // it is listed in Ledger.redeliver
	leaving bool   // it is finished as soon as its advisory is stored
	saved   bool
}

// DeliveryBytes is about how much memory a pending record needs.
const DeliveryBytes = 128

// maxExhausted is how many records that have used up max_deliver count as redelivered.
const maxExhausted = 1000

// New returns the ledger of a consumer. mu guards the index. The caller continues with BeginLocked or
// RestoreLocked, and ends with Close.
func New(mu sync.Locker, c *jsapi.ConsumerConfig) *Ledger {
	return &Ledger{mu: mu, config: c, cursor: subjectindex.Cursor{Want: subjectindex.NewSelection(c.AllFilters()...)}}
}

// BeginLocked sets the first records of a new consumer. timed is the offset of its start time, and latest how many
// records of each subject the stream keeps.
func (l *Ledger) BeginLocked(x *subjectindex.Index, timed uint64, latest int) {
	c := &l.cursor
	oldest := x.Floor()
	if lost := x.LostIn(0, oldest); lost.Count > 0 { // the client has to learn of them
		oldest = lost.Start
	}
	lastOfAll := x.Skipped.Back(x.Next, 1)
	switch l.config.Deliver {
	case "new":
		c.Next = x.Next
	case "last":
		c.Next = lastOfAll
		if len(l.config.AllFilters()) > 0 {
			c.Next, _ = x.Newest(c.Want)
		}
	case "by_start_sequence":
		c.Next = l.config.StartSeq - 1
	case "by_start_time":
		c.Next = timed
	case "last_per_subject":
		if latest != 1 {
			x.Each(c.Want, func(s *subjectindex.Subject) { c.Only = append(c.Only, s.Last) })
			slices.Sort(c.Only)
			c.Next = lastOfAll
			if len(c.Only) > 0 {
				c.Next = x.Next
			}
		}
	}
	l.index = x
	c.Next = max(c.Next, oldest)
	l.from = l.openFromLocked(0)
	l.Delivered.Stream = l.from
	l.floor.Stream = l.from
	x.Open(c)
}

// Close ends the counting in the index.
func (l *Ledger) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.index != nil {
		delete(l.index.Cursors, &l.cursor)
	}
}

// Configure changes the settings. A new ack wait also applies to the records that are already pending.
func (l *Ledger) Configure(next *jsapi.ConsumerConfig) {
	has := l.config
	l.config = next
	for _, d := range l.pending {
		if longer := next.Wait(d.count) - has.Wait(d.count); longer != 0 && d.failed < d.count {
			l.extend(d, d.due.Add(longer))
		}
	}
	if slices.Equal(has.AllFilters(), next.AllFilters()) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.cursor
	c.Want = subjectindex.NewSelection(next.AllFilters()...)
	c.Only = slices.DeleteFunc(c.Only, func(offset uint64) bool { return !l.wantsLocked(offset) })
	l.index.Open(c)
}

// Reset forgets all deliveries, and continues at an offset.
func (l *Ledger) Reset(offset uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cursor = subjectindex.Cursor{Want: l.cursor.Want, Next: max(offset, l.index.Deleted)}
	l.index.Open(&l.cursor)
	l.Delivered = jsapi.Place{Stream: offset}
	l.floor = jsapi.Place{Stream: offset}
	l.pending = nil
	l.redeliver = nil
	l.exhausted = nil
	l.due = time.Time{}
	l.resumed = 0
	l.unreportedLoss = subjectindex.Loss{}
	l.olderExhausted = offsets.Range{}
	l.unsaved = unsaved{saves: l.saves, from: l.cursor.Next, changed: true}
}

// NotDeleted returns the offset, or the start of the stream if that is later.
func (l *Ledger) NotDeleted(offset uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(offset, l.index.Deleted)
}

// Matches reports whether the filters match a subject.
func (l *Ledger) Matches(subject string) bool { return l.cursor.Want.Matches(subject) }

// wantsLocked reports whether the stream has a record at the offset, and the filters match it.
func (l *Ledger) wantsLocked(offset uint64) bool {
	x := l.index
	return !x.Gone(offset) && (offset < x.From || l.cursor.Want.Wants(x, x.At(offset)))
}

// search returns the position of the first pending record from an offset on.
func (l *Ledger) search(offset uint64) (at int, found bool) {
	return slices.BinarySearchFunc(l.pending, offset, func(d *delivery, offset uint64) int {
		return cmp.Compare(d.offset, offset)
	})
}

func (l *Ledger) find(offset uint64) *delivery {
	if at, found := l.search(offset); found {
		return l.pending[at]
	}
	return nil
}

// Full reports whether clients have to acknowledge something before they get new records.
func (l *Ledger) Full() bool {
	return l.config.MaxAckPending > 0 && len(l.pending) >= l.config.MaxAckPending
}

// Unacked returns how many delivered records clients have or have delayed, and how many are due for a redelivery.
func (l *Ledger) Unacked() (held, due int) {
	return max(len(l.pending)-len(l.redeliver), 0), min(len(l.redeliver), len(l.pending))
}

// Offer is a record that may be delivered.
type Offer struct {
	Offset     uint64
	Deliveries int    // with this one
	Left       uint64 // records after it that were never delivered
}

// Next returns the next record to deliver: a redelivery if one is due, otherwise a new record. If other
// records are pending, a new one needs room, which reports whether there is memory for it. The caller
// then calls Hand, GiveBack or Pass.
func (l *Ledger) Next(room func() bool) (o Offer, ok bool) {
	for len(l.redeliver) > 0 && l.isExhausted(l.redeliver[0]) {
		l.exhaust(l.redeliver[0])
	}
	if len(l.redeliver) == 0 && (l.Full() || (len(l.pending) > 0 && !room())) {
		return o, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.redeliver) > 0 {
		return Offer{Offset: l.redeliver[0].offset, Deliveries: l.redeliver[0].count + 1, Left: l.cursor.Left}, true
	}
	from := l.cursor.Next
	o.Offset, o.Left, ok = l.index.Take(&l.cursor)
	l.unreportedLoss.Add(l.index.LostIn(from, l.cursor.Next))
	if !ok {
		l.notePassedLocked()
	}
	o.Deliveries = 1
	return o, ok
}

// GiveBack undoes Next. It returns true if the record comes from the cursor once more.
func (l *Ledger) GiveBack(offset uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.cursor
	if l.find(offset) != nil || l.index.Gone(offset) {
		return false
	}
	c.Only = slices.Insert(c.Only, 0, offset)
	c.Left++
	return true
}

// Pass finishes the record of Next, which cannot be read. If it is lost on all replicas, the next message tells the client.
func (l *Ledger) Pass(offset uint64, lost bool) {
	if lost {
		l.unreportedLoss.Add(subjectindex.Loss{Start: offset, End: offset + 1, Count: 1})
	}
	if d := l.find(offset); d != nil {
		l.finish(d)
	} else {
		l.noteFinished(offset)
	}
}

// Redelivery reports whether the record of Next was delivered before, and why that has failed.
func (l *Ledger) Redelivery(offset uint64) (why string, is bool) {
	if len(l.redeliver) == 0 || l.redeliver[0].offset != offset {
		return "", false
	}
	return l.redeliver[0].why, true
}

// Hand notes that the record from Next was delivered, and that its message reported the loss which Missed returned.
func (l *Ledger) Hand(offset uint64, now time.Time) {
	l.Delivered = jsapi.Place{Consumer: l.Delivered.Consumer + 1, Stream: max(l.Delivered.Stream, offset+1), Active: now}
	if l.unreportedLoss.Start < l.unreportedLoss.End {
		l.update.Told = l.unreportedLoss.End
		l.unreportedLoss = subjectindex.Loss{}
	}
	if l.config.Ack == "none" {
		l.floor.Consumer = l.Delivered.Consumer
		l.floor.Stream = l.Delivered.Stream
		l.noteFinished(offset)
		l.noteAcked(offset)
		return
	}
	d := l.find(offset)
	if d == nil {
		d = l.add(offset, l.Delivered.Consumer)
	}
	l.unqueue(d)
	d.count++
	l.extend(d, now.Add(l.config.Wait(d.count)))
}

func (l *Ledger) add(offset, number uint64) *delivery {
	d := &delivery{offset: offset, number: number}
	at, _ := l.search(offset)
	l.pending = slices.Insert(l.pending, at, d)
	return d
}

// extend sets the time at which the record's ack is due.
func (l *Ledger) extend(d *delivery, until time.Time) {
	d.due = until
	if l.due.IsZero() || until.Before(l.due) {
		l.due = until
	}
	d.saved = false
	l.changed = true
}

func (l *Ledger) unqueue(d *delivery) {
	if d.queued {
		d.queued = false
		l.redeliver = without(l.redeliver, slices.Index(l.redeliver, d))
	}
}

// without removes an element. It moves the shorter side, because most acks are for the oldest records.
func without(all []*delivery, at int) []*delivery {
	if at >= len(all)/2 {
		return slices.Delete(all, at, at+1)
	}
	copy(all[1:], all[:at])
	all[0] = nil
	return all[1:]
}

// drop removes a pending record, and returns the position that it had.
func (l *Ledger) drop(d *delivery) (at int) {
	l.unqueue(d)
	at, _ = l.search(d.offset)
	l.pending = without(l.pending, at)
	l.noteFinished(d.offset)
	return at
}

// finish removes a pending record, and moves the ack floor.
func (l *Ledger) finish(d *delivery) {
	switch at := l.drop(d); {
	case at == 0 && l.config.Ack == "all":
		l.floor.Consumer = d.number
		l.floor.Stream = d.offset + 1
	case len(l.pending) == 0:
		l.floor.Consumer = l.Delivered.Consumer
		l.floor.Stream = l.Delivered.Stream
	case at == 0 && d.number <= l.floor.Consumer+1:
		l.floor.Consumer = max(l.floor.Consumer, l.pending[0].number-1)
		l.floor.Stream = l.pending[0].offset
	}
}

// Due returns when TakeBack has something to do; zero: never.
func (l *Ledger) Due() time.Time { return l.due }

// HeldUntil returns when the last pending record is due.
func (l *Ledger) HeldUntil() (last time.Time) {
	for _, d := range l.pending {
		if d.due.After(last) {
			last = d.due
		}
	}
	return last
}

// TakeBack finds the records that were not acknowledged in time.
func (l *Ledger) TakeBack(now time.Time) {
	if l.due.IsZero() || l.due.After(now) {
		return
	}
	l.due = time.Time{}
	for _, d := range slices.Clone(l.pending) {
		switch {
		case d.queued || d.leaving:
		case d.due.After(now):
			if l.due.IsZero() || d.due.Before(l.due) {
				l.due = d.due
			}
		case l.isExhausted(d):
			l.exhaust(d)
		default:
			l.fail(d, "no answer within the ack wait")
			d.queued = true
			l.redeliver = append(l.redeliver, d)
		}
	}
}

// fail notes why the last delivery has failed, unless that is known.
func (l *Ledger) fail(d *delivery, why string) {
	if d.failed < d.count {
		d.failed = d.count
		d.why = why
	}
}

func (l *Ledger) isExhausted(d *delivery) bool {
	return l.config.MaxDeliver > 0 && d.count >= l.config.MaxDeliver
}

func (l *Ledger) exhaust(d *delivery) {
	l.unqueue(d)
	d.leaving = true
	l.Exhausted(d.offset, d.count)
}

// GiveUp finishes a record for which Exhausted was called.
func (l *Ledger) GiveUp(offset uint64) {
	d := l.find(offset)
	if d == nil || !d.leaving {
		return
	}
	l.drop(d)
	if at, found := slices.BinarySearch(l.exhausted, offset); !found {
		l.exhausted = slices.Insert(l.exhausted, at, offset)
		l.retire(len(l.exhausted) - maxExhausted)
	}
}

// retire moves the oldest count records from exhausted to olderExhausted.
func (l *Ledger) retire(count int) {
	if count <= 0 {
		return
	}
	if l.olderExhausted.End == 0 || l.exhausted[0] < l.olderExhausted.Start {
		l.olderExhausted.Start = l.exhausted[0]
	}
	l.olderExhausted.End = max(l.olderExhausted.End, l.exhausted[count-1]+1)
	l.exhausted = l.exhausted[count:]
}

// cheapSweep is the number of pending records up to which each call of Follow looks for deleted ones.
const cheapSweep = 4096

// Follow brings the ledger up to date with what the stream has deleted.
func (l *Ledger) Follow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) <= cheapSweep || l.Full() {
		l.sweepLocked()
	}
	l.followRetentionLocked()
}

// sweepLocked stops waiting for the acks of records that the stream has removed.
func (l *Ledger) sweepLocked() {
	x := l.index
	if l.hidden == x.Hidden() {
		return
	}
	l.hidden = x.Hidden()
	var gone []*delivery
	for _, d := range l.pending {
		if x.Gone(d.offset) {
			gone = append(gone, d)
		}
	}
	for _, d := range gone {
		l.finish(d)
	}
	l.exhausted = slices.DeleteFunc(l.exhausted, x.Gone)
	if l.olderExhausted.End <= x.Floor() {
		l.olderExhausted = offsets.Range{}
	}
}

// Purged moves the positions past what a purge has deleted, as nats-server does. filter is that of the purge, or empty.
func (l *Ledger) Purged(filter string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	x := l.index
	filters := l.config.AllFilters()
	to := x.Oldest()
	if filter != "" && len(filters) > 0 {
		if !slices.ContainsFunc(filters, func(f string) bool { return wire.Overlap(f, filter) }) {
			return
		}
		if !slices.ContainsFunc(filters, func(f string) bool { return !wire.Covers(filter, f) }) {
			to, _ = x.Find(to, subjectindex.NewSelection(filter))
		}
	}
	l.sweepLocked()
	l.unreportedLoss.Add(x.LostIn(l.cursor.Next, to))
	l.cursor.Next = max(l.cursor.Next, to)
	l.Delivered.Stream = max(l.Delivered.Stream, to)
	l.changed = true
	if len(l.pending) == 0 {
		l.floor.Consumer = l.Delivered.Consumer
		l.floor.Stream = l.Delivered.Stream
		l.retire(len(l.exhausted))
	} else if l.floor.Stream < to {
		l.floor.Consumer = max(l.floor.Consumer, l.pending[0].number-1)
		l.floor.Stream = to
	}
}

// Missed returns the lost records of which no client knows.
func (l *Ledger) Missed() (lost subjectindex.Loss, some bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.takeMissedLocked()
	return l.unreportedLoss, l.unreportedLoss.Start < l.unreportedLoss.End
}

// Describe sets the positions and the counts.
func (l *Ledger) Describe(info *jsapi.ConsumerInfo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sweepLocked()
	info.Delivered = l.Delivered
	info.Floor = l.floor
	info.Pending = l.cursor.Left
	info.Delivered.Active = info.Delivered.Active.UTC()
	info.Floor.Active = info.Floor.Active.UTC()
	info.Floor.Stream = min(l.floor.Stream, max(l.from, l.openFromLocked(0)))
	info.AckPending = len(l.pending)
	if l.config.MaxDeliver != 1 {
		info.Redelivered = len(l.exhausted)
	}
	for _, d := range l.pending {
		if d.count > 1 {
			info.Redelivered++
		}
	}
}

// Floor returns the offset at which a reset without a sequence continues: the ack floor, or after records
// that were given up since.
func (l *Ledger) Floor() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) > 0 && l.pending[0].number <= l.floor.Consumer+1 {
		return min(l.floor.Stream, l.openFromLocked(0))
	}
	return min(l.Delivered.Stream, l.openFromLocked(0))
}

// Oldest returns the lowest offset that the consumer may still deliver.
func (l *Ledger) Oldest() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.openFromLocked(0), l.index.Deleted)
}

// OldestFailure describes the oldest pending record. It has no Deliveries if none has failed.
func (l *Ledger) OldestFailure() (f consumers.Failure) {
	if len(l.pending) > 0 {
		d := l.pending[0]
		f = consumers.Failure{Offset: d.offset, Count: 1, Deliveries: uint32(d.failed), Reason: d.why}
	}
	return f
}

// Size returns about how much memory the ledger needs.
func (l *Ledger) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	offsetCount := len(l.update.Finished) + len(l.update.Acked) + len(l.exhausted) + len(l.cursor.Only)
	size := DeliveryBytes*len(l.pending) + 8*offsetCount
	if l.cursor.Want != nil {
		size += len(l.cursor.Want.Known)
	}
	return int64(size)
}
