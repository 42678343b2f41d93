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

// Ledger has the delivery state of one consumer; the package comment defines pending, exhausted, finished and open. New
// records come from a cursor in the stream's subject index. A position has two numbers, as in JetStream: the consumer
// sequence counts deliveries, and the stream sequence is a record's offset plus 1.
//
// Only one goroutine at a time may use a Ledger. Its methods take the lock of the index, except for those whose names end
// in Locked.
type Ledger struct {
	// Exhausted is called for a record that has used up max_deliver. The record stays pending until GiveUp.
	Exhausted func(offset uint64, deliveries int)

	Delivered jsapi.SequencePair // the number of deliveries, and the sequence of the newest record among them
	floor     jsapi.SequencePair // the ack floor; it moves as in nats-server, so it can be lower than necessary

	mu            sync.Locker // guards index and cursor
	index         *subjectindex.Index
	cursor        subjectindex.Cursor
	hiddenAtSweep uint64 // Index.Hidden at the last sweepLocked; it changes when the stream removes records
	config        *jsapi.ConsumerConfig

	// Every element of redeliver is also in pending, and has queued set.
	pending        []*delivery       // delivered and not acknowledged; ascending
	redeliver      []*delivery       // the pending records that are due for redelivery, in order
	due            time.Time         // no pending record is due before this time
	exhausted      []uint64          // the newest stored records that have used up max_deliver; ascending
	olderExhausted offsets.Range     // covers the exhausted records that do not fit into that list
	inheritedEnd   uint64            // an earlier leader may have delivered the records below this offset
	unreportedLoss subjectindex.Loss // lost records of which no client has been told yet

	unsaved
}

// delivery is a record that a client has got and has not acknowledged.
type delivery struct {
	offset         uint64
	firstSequence  uint64 // the consumer sequence of its first delivery
	deliveries     int    // how often it was delivered
	due            time.Time
	failures       int    // how many deliveries have failed
	failureReason  string // why the last delivery has failed
	queued         bool   // it is listed in Ledger.redeliver
	awaitsAdvisory bool   // it is exhausted or terminated, and is finished as soon as its advisory is stored
	saved          bool   // an Update has its current state
}

// DeliveryBytes is about how much memory a pending record needs.
const DeliveryBytes = 128

// maxExhausted is how many exhausted records the ledger lists one by one. Only those count in num_redelivered.
const maxExhausted = 1000

// New returns the ledger of a consumer. mu guards the index. The caller continues with BeginLocked or
// RestoreLocked, and ends with Close.
func New(mu sync.Locker, c *jsapi.ConsumerConfig) *Ledger {
	return &Ledger{mu: mu, config: c, cursor: subjectindex.Cursor{Want: subjectindex.NewSelection(c.AllFilters()...)}}
}

// BeginLocked places the cursor of a new consumer, according to its deliver policy. startOffset is the offset of its
// start time. perSubject is how many records of each subject the stream keeps.
func (l *Ledger) BeginLocked(x *subjectindex.Index, startOffset uint64, perSubject int) {
	c := &l.cursor
	oldest := x.Floor()
	if lost := x.LostIn(0, oldest); lost.Count > 0 {
		// The oldest records are lost. The cursor may begin at them, so that the client is told of the loss.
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
		c.Next = startOffset
	case "last_per_subject":
		if perSubject != 1 {
			// The cursor first delivers the newest record of each subject, from Only, and then new records. If the
			// stream keeps one record of each subject, every record is the newest, and the cursor simply begins at the
			// oldest.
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
	l.finishedBelow = l.firstOpenLocked(0)
	l.Delivered.Stream = l.finishedBelow
	l.floor.Stream = l.finishedBelow
	x.Open(c)
}

// Close removes the ledger's cursor from the index.
func (l *Ledger) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.index != nil {
		delete(l.index.Cursors, &l.cursor)
	}
}

// Configure changes the settings. A new ack wait also applies to the records that are already pending.
func (l *Ledger) Configure(next *jsapi.ConsumerConfig) {
	previous := l.config
	l.config = next
	for _, d := range l.pending {
		longer := next.AckWaitFor(d.deliveries) - previous.AckWaitFor(d.deliveries)
		// A delivery that has failed waits for its redelivery, not for an ack, so its due time stays.
		awaitsAck := d.failures < d.deliveries
		if longer != 0 && awaitsAck {
			l.setDue(d, d.due.Add(longer))
		}
	}
	if slices.Equal(previous.AllFilters(), next.AllFilters()) {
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
	l.Delivered = jsapi.SequencePair{Stream: offset}
	l.floor = jsapi.SequencePair{Stream: offset}
	l.pending = nil
	l.redeliver = nil
	l.exhausted = nil
	l.due = time.Time{}
	l.inheritedEnd = 0
	l.unreportedLoss = subjectindex.Loss{}
	l.olderExhausted = offsets.Range{}
	l.unsaved = unsaved{isStored: l.isStored, finishedBelow: l.cursor.Next, changed: true}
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

// Full reports whether max_ack_pending is reached, so that clients get no new records until they acknowledge some.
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

// Next returns the next record to deliver: a redelivery if one is due, otherwise a new record. Before a new record, it
// calls reserveMemory, and returns none if that fails. The call is left out if nothing is pending, so that the consumer
// always advances. After Next, the caller calls NoteDelivered, GiveBack or Skip.
func (l *Ledger) Next(reserveMemory func() bool) (o Offer, ok bool) {
	// A NAK queues a record without checking max_deliver, and Configure may have lowered the limit.
	for len(l.redeliver) > 0 && l.isExhausted(l.redeliver[0]) {
		l.exhaust(l.redeliver[0])
	}
	// A redelivery adds no pending record, so only a new record needs room under max_ack_pending and memory.
	if len(l.redeliver) == 0 && (l.Full() || (len(l.pending) > 0 && !reserveMemory())) {
		return o, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.redeliver) > 0 {
		return Offer{Offset: l.redeliver[0].offset, Deliveries: l.redeliver[0].deliveries + 1, Left: l.cursor.Left}, true
	}
	from := l.cursor.Next
	o.Offset, o.Left, ok = l.index.Take(&l.cursor)
	l.unreportedLoss.Add(l.index.LostIn(from, l.cursor.Next))
	if !ok {
		l.noteSkippedLocked()
	}
	o.Deliveries = 1
	return o, ok
}

// GiveBack undoes Next. It returns false for a redelivery, which stays queued anyway, and for a deleted record.
func (l *Ledger) GiveBack(offset uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := &l.cursor
	if l.find(offset) != nil || l.index.Gone(offset) {
		return false
	}
	// The cursor has passed the record already. Only lists the offsets that it delivers before it continues at Next.
	c.Only = slices.Insert(c.Only, 0, offset)
	c.Left++
	return true
}

// Skip finishes the record of Next, which cannot be read. If it is lost on all replicas, the next message tells the
// client.
func (l *Ledger) Skip(offset uint64, lost bool) {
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
	return l.redeliver[0].failureReason, true
}

// NoteDelivered notes that the record from Next was delivered, and that its message reported the loss which Missed
// returned.
func (l *Ledger) NoteDelivered(offset uint64, now time.Time) {
	l.Delivered = jsapi.SequencePair{
		Consumer: l.Delivered.Consumer + 1,
		Stream:   max(l.Delivered.Stream, offset+1),
		Active:   now,
	}
	if l.unreportedLoss.Start < l.unreportedLoss.End {
		l.update.Told = l.unreportedLoss.End
		l.unreportedLoss = subjectindex.Loss{}
	}
	if l.config.Ack == "none" {
		// Without acks, a record is finished as soon as it is delivered, and is never pending.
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
	d.deliveries++
	l.setDue(d, now.Add(l.config.AckWaitFor(d.deliveries)))
}

func (l *Ledger) add(offset, consumerSequence uint64) *delivery {
	d := &delivery{offset: offset, firstSequence: consumerSequence}
	at, _ := l.search(offset)
	l.pending = slices.Insert(l.pending, at, d)
	return d
}

// setDue sets the time at which the record's ack is due.
func (l *Ledger) setDue(d *delivery, until time.Time) {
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

// drop removes a pending record, and returns the index that it had in l.pending.
func (l *Ledger) drop(d *delivery) (at int) {
	l.unqueue(d)
	at, _ = l.search(d.offset)
	l.pending = without(l.pending, at)
	l.noteFinished(d.offset)
	return at
}

// finish removes a pending record, and moves the ack floor.
func (l *Ledger) finish(d *delivery) {
	wasOldest := l.drop(d) == 0
	switch {
	case wasOldest && l.config.Ack == "all":
		// An ack under this policy covers all earlier records, so the floor is this record.
		l.floor.Consumer = d.firstSequence
		l.floor.Stream = d.offset + 1
	case len(l.pending) == 0:
		// Every delivered record is finished, so the floor reaches the last delivery.
		l.floor.Consumer = l.Delivered.Consumer
		l.floor.Stream = l.Delivered.Stream
	case wasOldest && d.firstSequence <= l.floor.Consumer+1:
		// No delivery lies between the floor and this record, so the floor rises to just below the next pending record.
		// In all other cases the floor stays.
		l.floor.Consumer = max(l.floor.Consumer, l.pending[0].firstSequence-1)
		l.floor.Stream = l.pending[0].offset
	}
}

// Due returns when ExpireAckWaits has something to do; zero: never.
func (l *Ledger) Due() time.Time { return l.due }

// LastDue returns when the last pending record is due.
func (l *Ledger) LastDue() (last time.Time) {
	for _, d := range l.pending {
		if d.due.After(last) {
			last = d.due
		}
	}
	return last
}

// ExpireAckWaits queues the records that were not acknowledged in time for redelivery, unless they are exhausted.
func (l *Ledger) ExpireAckWaits(now time.Time) {
	if l.due.IsZero() || l.due.After(now) {
		return
	}
	// The loop computes l.due again. It walks a copy, because the Exhausted callback may remove records from pending.
	l.due = time.Time{}
	for _, d := range slices.Clone(l.pending) {
		switch {
		case d.queued || d.awaitsAdvisory:
			// The record waits for its redelivery or its advisory, not for an ack.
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
	if d.failures < d.deliveries {
		d.failures = d.deliveries
		d.failureReason = why
	}
}

func (l *Ledger) isExhausted(d *delivery) bool {
	return l.config.MaxDeliver > 0 && d.deliveries >= l.config.MaxDeliver
}

// exhaust stops the deliveries of a record that has used up max_deliver, and reports it to the consumer.
func (l *Ledger) exhaust(d *delivery) {
	l.unqueue(d)
	d.awaitsAdvisory = true
	l.Exhausted(d.offset, d.deliveries)
}

// GiveUp finishes a record for which Exhausted was called.
func (l *Ledger) GiveUp(offset uint64) {
	d := l.find(offset)
	if d == nil || !d.awaitsAdvisory {
		return
	}
	l.drop(d)
	if at, found := slices.BinarySearch(l.exhausted, offset); !found {
		l.exhausted = slices.Insert(l.exhausted, at, offset)
		l.trimExhausted(len(l.exhausted) - maxExhausted)
	}
}

// trimExhausted moves the oldest count records from exhausted to olderExhausted.
func (l *Ledger) trimExhausted(count int) {
	if count <= 0 {
		return
	}
	if l.olderExhausted.End == 0 || l.exhausted[0] < l.olderExhausted.Start {
		l.olderExhausted.Start = l.exhausted[0]
	}
	l.olderExhausted.End = max(l.olderExhausted.End, l.exhausted[count-1]+1)
	l.exhausted = l.exhausted[count:]
}

// maxPendingToSweep is the number of pending records up to which each call of DropDeleted looks for deleted ones.
const maxPendingToSweep = 4096

// DropDeleted brings the ledger up to date with what the stream has deleted.
func (l *Ledger) DropDeleted() {
	l.mu.Lock()
	defer l.mu.Unlock()
	// A sweep walks all pending records, which is too slow for every round if there are many. A full ledger sweeps
	// anyway: deleted records would otherwise count against max_ack_pending, and block new deliveries.
	if len(l.pending) <= maxPendingToSweep || l.Full() {
		l.sweepLocked()
	}
	l.followRetentionLocked()
}

// sweepLocked stops waiting for the acks of records that the stream has removed.
func (l *Ledger) sweepLocked() {
	x := l.index
	if l.hiddenAtSweep == x.Hidden() {
		return
	}
	l.hiddenAtSweep = x.Hidden()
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
			return // the purge has deleted nothing that this consumer reads
		}
		wantsUnpurged := slices.ContainsFunc(filters, func(f string) bool { return !wire.Covers(filter, f) })
		if !wantsUnpurged {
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
		l.trimExhausted(len(l.exhausted))
	} else if l.floor.Stream < to {
		l.floor.Consumer = max(l.floor.Consumer, l.pending[0].firstSequence-1)
		l.floor.Stream = to
	}
}

// Missed returns the lost records that no delivered message has reported to a client yet.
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
	info.Floor.Stream = min(l.floor.Stream, max(l.finishedBelow, l.firstOpenLocked(0)))
	info.AckPending = len(l.pending)
	if l.config.MaxDeliver != 1 {
		info.Redelivered = len(l.exhausted)
	}
	for _, d := range l.pending {
		if d.deliveries > 1 {
			info.Redelivered++
		}
	}
}

// Floor returns the offset at which a reset without a sequence continues: the ack floor, or after records
// that were given up since.
func (l *Ledger) Floor() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) > 0 && l.pending[0].firstSequence <= l.floor.Consumer+1 {
		return min(l.floor.Stream, l.firstOpenLocked(0))
	}
	return min(l.Delivered.Stream, l.firstOpenLocked(0))
}

// Oldest returns the lowest offset that the consumer may still deliver.
func (l *Ledger) Oldest() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.firstOpenLocked(0), l.index.Deleted)
}

// OldestFailure describes the oldest pending record. It has no Deliveries if none has failed.
func (l *Ledger) OldestFailure() (f consumers.Failure) {
	if len(l.pending) > 0 {
		d := l.pending[0]
		f = consumers.Failure{Offset: d.offset, Count: 1, Deliveries: uint32(d.failures), Reason: d.failureReason}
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
