package raft

import (
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

const (
	// batchOverhead is the memory that a waiting batch needs in addition to its bytes, for its Pending, descriptor and
	// bookkeeping.
	batchOverhead = 96
	// maxBatches limits the batches of one entry, so that answering them never takes long.
	maxBatches = 1 << 14
)

// maxRecords is the largest number of records that the entry's 32-bit count can express.
const maxRecords = 1<<32 - 1

// Pending is one batch that was given to Publish. The caller sets the fields up to Refusal. The partition sets those
// from Offset on, and passes the batch to Committed. In between, only the partition may use it.
type Pending struct {
	Producer uint64 // 0 if the producer is not idempotent
	Epoch    uint16
	Sequence uint64 // sequence of the first record
	Count    uint32 // number of records
	Owner    any    // for the caller's own use
	Client   string // if not empty, the batches with this name cannot take all of the Budget
	sum      uint32 // checksum of the batch
	// Kafka applies the rules that Kafka's producers expect. A batch that is sent again may have other bytes, such as
	// new times. A producer that the partition may have forgotten can continue at any sequence. Sequence has only 31
	// bits, and Enqueue extends it to the full number.
	Kafka bool
	// If, if not nil, has conditions for storing the batch. Enqueue sets it to nil.
	If *wire.Conditions
	// Sources has an item for each of If.Sources, or none. The partition ignores the origins whose item is zero or
	// missing. Only a cluster whose nodes all know sources may set it. Enqueue sets it to nil.
	Sources []sources.Ref
	// Window, if above 0, is the deduplication window: a record of this batch is a duplicate only if the stored record
	// with its id is younger. Otherwise it is a duplicate as long as the partition remembers the id.
	Window time.Duration
	// KeepFor makes all replicas remember each id for at least that long, if it is among the last MaxIDs. Default:
	// Window. If neither is set, ids are remembered for two minutes.
	KeepFor time.Duration
	// Keys is needed for a condition on a key, and as long as TracksKeys says so. Enqueue sets it to nil.
	Keys *Keys
	// Times, if not nil, receives the times of the entry that held the batch, unless Err or Duplicate is set.
	Times *EntryTimes
	// Buffer, if not nil, has the batch at the start of its Bytes. Enqueue then keeps it instead of a copy, and sets it
	// to nil.
	Buffer *LargeBuffer
	// Refusal, if not nil, is the error of Enqueue, unless the batch was sent before.
	Refusal error

	Offset    storage.Offset // offset of the first record
	Term      storage.Term   // leader epoch in which the batch was written
	Err       error          // nil if the records are on stable storage on Quorum of Voters replicas
	Quorum    uint8
	Voters    uint8
	Duplicate bool // the batch had been written before; Offset and Term are those of the first time
}

// Publish calls Enqueue and Flush.
func (p *Partition) Publish(pend *Pending, b []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.enqueueLocked(pend, b); err != nil {
		return err
	}
	p.flushLocked()
	return nil
}

// Flush submits the queued batches to raft if fewer than InFlight entries are in raft's hands. Otherwise the partition
// submits them when one of those entries is done, together with all batches that arrive until then. It may also wait a
// little longer (see producerWait and turn).
func (p *Partition) Flush() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flushLocked()
}

func (p *Partition) flushLocked() {
	if p.hasRoomLocked() {
		p.submitQueuedLocked()
	}
}

// Enqueue copies the batch b into the entry that is being filled, and returns at once. The caller must call Flush when
// it has no more batches. For example, an event loop enqueues all batches of one read and then flushes. If it flushed
// after each, the first batch would travel alone and all others would wait for it. (64 producers with one batch of 128
// B in flight each: 75,000 batches/s if flushed one by one, 120,000 if flushed together, with half the fdatasyncs.)
//
// b is the batch as it will be stored and delivered, at most wire.MaxLargeBatch. Enqueue reads only its checksum, to
// tell a batch that is sent again from a different one. pend describes the batch. The partition answers it through
// Committed, unless Enqueue returns an error. In that case the batch was not accepted, and pend belongs to the caller
// again. If the batch was committed before, the answer has its first offset. If it is still in flight, it is answered
// together with its entry.
//
// A batch above MaxEntryBytes gets an entry of its own. Its bytes count neither for QueueBytes nor for the Budget, where
// they would crowd out all other batches: the caller limits how many such batches wait.
//
// The sequences of a producer count its records. They begin at 0 for a producer that is new to the partition or has a
// higher epoch.
//
// If pend has conditions, the batch is stored only if they hold. Batches in flight count as stored.
//
// Errors: ErrNotLeader; ErrOverloaded with a delay; ErrSequenceGap and ErrBadSequence with the expected sequence;
// ErrProducerFenced; ErrProducerExpired; ErrTooLarge; ErrClosed; ErrFailed. With conditions also *DuplicateError;
// ErrOffset; ErrKey; ErrUndecided with a delay; ErrRepeatedID; *SourceError.
//
// Publish, Enqueue and Flush never wait for the disk or for Raft, and may run at the same time on any number of event
// loops.
func (p *Partition) Enqueue(pend *Pending, b []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.enqueueLocked(pend, b)
}

func (p *Partition) enqueueLocked(pend *Pending, b []byte) error {
	buffer := pend.Buffer
	pend.Buffer = nil
	if len(b) == 0 || len(b) > wire.MaxLargeBatch {
		return fmt.Errorf("%w: a batch of %d bytes, limit %d", ErrTooLarge, len(b), wire.MaxLargeBatch)
	}
	if pend.Count == 0 {
		return rpc.Malformed("batch", "no records")
	}
	if err := p.proposer.Failed(); err != nil {
		return err
	}
	switch {
	case p.closed:
		return ErrClosed
	case p.term == 0:
		return p.proposer.notLeader()
	}
	conditions := pend.If
	keys := pend.Keys
	// Take the conditions and the keys out of pend, because they may refer to bytes that the caller reuses.
	pend.If = nil
	pend.Keys = nil
	refs := pend.Sources
	pend.Sources = nil
	withSource := p.checkSourcesLocked(conditions, refs)
	// Check the sequence first. A batch that was sent before gets its first answer, even if it would be refused now.
	if pend.Producer != 0 {
		_, pend.sum, _ = firstBatch(b)
		found, err := p.lookupLocked(pend, conditions)
		// The gap may come from an earlier batch that was refused too, so the refusal is the more useful error.
		if pend.Refusal != nil && errors.Is(err, ErrSequenceGap) {
			return pend.Refusal
		}
		if conditions != nil && errors.Is(err, ErrSequenceGap) {
			// The client learns of the duplicates in all its batches at once, not only of those in the first one.
			if dup := p.repeatedLocked(pend, conditions, withSource); dup != nil {
				return dup
			}
		}
		if err != nil || found {
			return err
		}
	}
	var ids []byte
	if conditions != nil {
		ids = conditions.IDs
		if err := p.repeatedLocked(pend, conditions, withSource); err != nil {
			return err
		}
	}
	// The refusal comes after both checks for duplicates, because a duplicate stores nothing.
	if pend.Refusal != nil {
		return pend.Refusal
	}
	if conditions != nil {
		if p.awaitInputLocked(pend, withSource) {
			return nil
		}
		if err := p.roomForSourcesLocked(refs, withSource); err != nil {
			return err
		}
		if conditions.Key != 0 {
			if waits, err := p.keyConditionLocked(pend, conditions, keys); waits || err != nil {
				return err
			}
		}
		if err := p.conditionsLocked(conditions); err != nil {
			return err
		}
	}
	var f *flight
	if pend.Producer != 0 {
		f = p.flightLocked(pend)
	}
	overhead := batchOverhead + int64(len(ids)/wire.IDBytes+len(withSource))*idOverhead
	taken, err := p.reserveLocked(pend.Client, chargedBytes(len(b))+overhead)
	if err != nil {
		// The batch is not accepted. Release its ids, and the producer's flight if that was created only for it.
		p.releaseLocked(ids)
		if f != nil && len(f.ranges) == 0 {
			p.forgetFlightLocked(pend.Producer, f)
		}
		return err
	}
	o := p.gatherLocked(pend, b, buffer, len(ids)/wire.IDBytes)
	o.charged += chargedBytes(len(b)) + overhead
	if taken.bytes > 0 {
		o.shares = append(o.shares, taken)
	}
	o.addIDs(ids)
	o.addMarks(withSource)
	if pend.KeepFor > 0 {
		o.window = windowMillis(pend.KeepFor)
	} else if pend.Window > 0 {
		o.window = windowMillis(pend.Window)
	}
	p.addKeysLocked(keys, pend.Count)
	p.tail += storage.Offset(pend.Count)
	if f != nil {
		f.add(flightRange{
			sequence: pend.Sequence,
			count:    uint64(pend.Count),
			entry:    o,
			at:       o.records,
			first:    len(o.pendings) - 1,
		}, pend.Epoch)
	}
	o.records += uint64(pend.Count)
	o.end = p.tail
	return nil
}

// lookupLocked checks the sequence of a batch. Batches that are queued or in flight count as
// published. It returns false and nil if the batch is the producer's next one. It returns true and
// nil if the batch was sent before; then it is answered now or later. Otherwise it returns an error.
func (p *Partition) lookupLocked(pend *Pending, conditions *wire.Conditions) (found bool, err error) {
	table := p.state.table
	known := table.producers[pend.Producer]
	f := p.flights[pend.Producer]
	// Find the producer's epoch and the sequence that it must send next.
	var epoch uint16
	var next uint64
	switch {
	case f != nil:
		// Batches in flight are newer than the committed ones in the table.
		epoch = f.epoch
		next = f.next
	case known != nil:
		epoch = known.epoch
		next = known.next
	case pend.Producer <= table.expired && pend.Kafka:
		// The table may have forgotten this producer. Kafka's clients expect to continue at any sequence.
		epoch = pend.Epoch
		next = pend.Sequence
	case pend.Producer <= table.expired:
		// The table may have forgotten this producer, so it cannot tell a new batch from a duplicate.
		return false, &ProducerError{Producer: pend.Producer, Epoch: pend.Epoch, reason: ErrProducerExpired}
	default:
		// The producer is new, and starts at sequence 0.
		epoch = pend.Epoch
	}
	if pend.Epoch < epoch {
		return false, &ProducerError{
			Producer: pend.Producer,
			Epoch:    pend.Epoch,
			Current:  epoch,
			reason:   ErrProducerFenced,
		}
	}
	if pend.Epoch > epoch {
		// A new epoch starts at sequence 0.
		epoch = pend.Epoch
		next = 0
	}
	if pend.Kafka {
		pend.Sequence = extendSequence(pend.Sequence, next)
	}
	count := uint64(pend.Count)
	sum := batchSum{count: pend.Count, sum: pend.sum}
	sequenceError := func(reason error) error {
		return &SequenceError{Producer: pend.Producer, Sequence: pend.Sequence, Expected: next, reason: reason}
	}
	switch {
	case pend.Sequence > next && conditions != nil && pend.Sequence-conditions.Skipped <= next:
		return false, nil // the producer has given up the sequences in the gap
	case pend.Sequence > next:
		return false, sequenceError(ErrSequenceGap)
	case pend.Sequence+count < pend.Sequence: // the sequence overflows
		return false, sequenceError(ErrBadSequence)
	case pend.Sequence == next:
		return false, nil
	case pend.Sequence+count > next:
		// The batch is partly old and partly new, so it is neither a retry nor the next batch.
		return false, sequenceError(ErrBadSequence)
	}
	// The batch was sent before. Its first copy is either in flight or committed.
	if f != nil && f.epoch == epoch {
		for _, r := range f.ranges {
			if pend.Sequence >= r.sequence && pend.Sequence+count <= r.end() {
				if !pend.Kafka && !r.holds(pend.Sequence, sum) {
					return false, sequenceError(errOtherRecords)
				}
				// The first copy is in flight, so the retry waits for the same entry. Only its Pending needs memory.
				if !p.cfg.Budget.take(batchOverhead) {
					return false, p.overloadedLocked()
				}
				r.entry.charged += batchOverhead
				r.entry.waiters = append(r.entry.waiters, duplicate{pending: pend, at: r.at + pend.Sequence - r.sequence})
				return true, nil
			}
		}
	}
	if known != nil && known.epoch == epoch {
		if r, ok := known.find(pend.Sequence, count); ok {
			if !pend.Kafka && !known.sums.allow(known.next, pend.Sequence, sum) {
				return false, sequenceError(errOtherRecords)
			}
			pend.Offset = r.offset + storageOffset(pend.Sequence-r.sequence)
			pend.Term = r.term
			pend.Duplicate = true
			pend.Quorum, pend.Voters = p.proposer.Quorum()
			p.answers = append(p.answers, pend)
			p.answerLocked()
			return true, nil
		}
	}
	// The sequence is old, but the partition does not know the offset of its first copy.
	return false, sequenceError(ErrBadSequence)
}

// extendSequence returns the sequence nearest to next that has the same low 31 bits as short.
func extendSequence(short, next uint64) uint64 {
	const period = 1 << 31
	ahead := (short - next) % period
	if behind := period - ahead; behind <= ahead && behind <= next {
		return next - behind
	}
	return next + ahead
}

// reserveLocked reserves n bytes in the queue and in the node's budget.
func (p *Partition) reserveLocked(client string, n int64) (share, error) {
	if p.queued+n > p.cfg.QueueBytes {
		return share{}, &OverloadedError{Limit: "partition queue", RetryAfter: p.retryAfterLocked()}
	}
	if !p.cfg.Budget.leavesRoom(p.heldLocked, n) {
		return share{}, p.overloadedLocked()
	}
	if s, ok := p.cfg.Budget.takeFor(client, n); ok {
		return s, nil
	}
	return share{}, p.overloadedLocked()
}

// overloadedLocked returns the error for a batch that exceeds the node's memory budget.
func (p *Partition) overloadedLocked() error {
	return &OverloadedError{Limit: "node memory", RetryAfter: p.retryAfterLocked()}
}

// retryAfterLocked estimates how long the partition needs for its queue, from the time of recent entries.
func (p *Partition) retryAfterLocked() time.Duration {
	entries := len(p.full) + len(p.inFlight) + 1
	return min(max(p.latency*time.Duration(entries), time.Millisecond), time.Second)
}

// gatherLocked copies the batch into the entry that is being filled, or
// into a new one if it does not fit. The caller adds the number of records, their ids and the bytes charged.
func (p *Partition) gatherLocked(pend *Pending, b []byte, buffer *LargeBuffer, ids int) *outgoing {
	o := p.open
	if o != nil && !o.hasRoomFor(len(b), pend.Count, ids) {
		p.full = append(p.full, o)
		o = nil
	}
	if o == nil {
		if n := len(p.spare); n > 0 {
			o = p.spare[n-1]
			p.spare = p.spare[:n-1]
		} else {
			o = &outgoing{partition: p}
		}
		if p.cfg.Observer != nil {
			o.opened = time.Now()
		}
		p.open = o
	}
	o.pendings = append(o.pendings, pend)
	if len(b) > MaxEntryBytes {
		// A large batch has an entry of its own, and does not count for the queue.
		o.buf = buffer.entryOf(b)
		return o
	}
	if len(o.pendings) == 1 {
		o.buf = p.size.buffer(len(b))
	}
	o.buf = grow(o.buf, len(b), entryfmt.DescriptorBytes*len(o.pendings))
	o.buf = append(o.buf, b...)
	p.queued += int64(len(b))
	return o
}

// hasRoomFor reports whether the entry has room for a batch with that many bytes, records and ids.
func (o *outgoing) hasRoomFor(bytes int, records uint32, ids int) bool {
	batchFits := len(o.buf)-entryfmt.HeaderBytes+bytes <= MaxEntryBytes && len(o.pendings) < maxBatches
	recordsFit := o.records+uint64(records) <= maxRecords && len(o.ids)+ids <= maxEntryIDs
	return batchFits && recordsFit && len(o.marks.Sources) < maxEntrySources
}

// chargedBytes returns how much the batches of an entry count for the queue and the budget. A large batch counts as 0.
func chargedBytes(bytes int) int64 {
	if bytes > MaxEntryBytes {
		return 0
	}
	return int64(bytes)
}
