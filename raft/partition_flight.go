package raft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// outgoing is one entry on its way: first it is filled, then sealed, then in raft's hands, and finally answered.
// Partition.mu guards it.
//
// buf belongs to raft after the entry was submitted and is never used for another entry, because raft, the appends to
// followers and the log's memory refer to it. The other fields are used again after raft has resolved all futures of
// the entry.
type outgoing struct {
	partition *Partition
	buf       []byte // room for the header, and the batches; the whole entry once it is sealed
	pendings  []*Pending
	waiters   []duplicate // batches that get their answer together with the entry, and are not in it
	ids       []entryfmt.ID
	marks     sources.Marks
	window    int64 // how long the partition keeps ids, in ms; 0 if no batch of the entry sets it
	records   uint64
	end       storage.Offset // after its last record, if the entries before it are stored
	charged   int64          // bytes taken from the budget
	shares    []share        // the parts of charged that were counted for clients

	term     storage.Term
	number   uint64
	opened   time.Time // zero if there is no observer
	sealed   time.Time
	refused  bool // the entry is certainly not in the log and must be proposed again
	written  bool // the entry is on this node's disk; only known while the replicas are far
	finished bool // its batches were answered
	futures  int  // futures of this entry that raft has not resolved yet
}

// duplicate is a batch that is not stored, but waits for the commit of an entry. Either the entry holds the first copy
// of the batch, or it holds a record that makes the batch's condition fail.
type duplicate struct {
	pending *Pending
	at      uint64 // number of records before it in the entry
	refusal error  // nil: the batch is a copy
}

// submitQueuedLocked seals and submits entries from the queue, as long as there is room and the next entry need not
// wait for more batches or for its turn. If raft has refused an entry, it submits nothing, because the next entry would
// be void.
func (p *Partition) submitQueuedLocked() {
	for p.term != 0 && p.hasRoomLocked() && !p.anyRefusedLocked() {
		if p.mustWaitLocked() || p.queueEmptyLocked() || !p.takeTurnLocked() {
			break
		}
		o := p.nextLocked()
		p.sealLocked(o)
		p.inFlight = append(p.inFlight, o)
		if !p.submitLocked(o) {
			break
		}
	}
	if p.isIdleLocked() {
		p.idle.Broadcast()
	}
}

func (p *Partition) queueEmptyLocked() bool { return p.open == nil && len(p.full) == 0 }

// isIdleLocked reports whether nothing is queued or in flight.
func (p *Partition) isIdleLocked() bool { return p.queueEmptyLocked() && len(p.inFlight) == 0 }

// nextLocked removes the oldest entry from the queue and returns it.
func (p *Partition) nextLocked() *outgoing {
	o := p.open
	// The full entries are older than the open one.
	if len(p.full) > 0 {
		o = p.full[0]
		p.full[0] = nil
		p.full = p.full[1:]
		if len(p.full) == 0 {
			p.full = nil
		}
	} else {
		p.open = nil
	}
	if o != nil {
		p.queued -= chargedBytes(len(o.buf) - entryfmt.HeaderBytes)
	}
	return o
}

// sealLocked turns the batches of o into a complete entry.
func (p *Partition) sealLocked(o *outgoing) {
	p.number++
	p.stamp = max(p.stamp, p.cfg.Clock().UnixMilli())
	o.term = p.term
	o.number = p.number
	o.sealed = time.Now()
	h := entryfmt.Header{
		Kind:    entryfmt.KindData,
		Term:    p.term,
		Number:  p.number,
		Follows: p.number - 1,
		Batches: uint32(len(o.pendings)),
		Records: uint32(o.records),
		Time:    p.stamp,
		Region:  uint32(len(o.buf) - entryfmt.HeaderBytes),
	}
	for _, pend := range o.pendings {
		o.buf = entryfmt.AppendDescriptor(o.buf, Descriptor{
			Producer: pend.Producer,
			Epoch:    pend.Epoch,
			Sequence: pend.Sequence,
			Count:    pend.Count,
		})
	}
	if len(o.ids) > 0 {
		h.Kind = entryfmt.KindIDs
		for _, id := range o.ids {
			o.buf = entryfmt.AppendID(o.buf, id)
		}
		o.ids = nil
		if len(o.marks.Records) > 0 {
			h.Kind = entryfmt.KindSources
			o.buf = entryfmt.AppendMarks(o.buf, o.window, o.marks.Append)
			o.marks = sources.Marks{}
		} else if o.window > 0 {
			h.Kind = entryfmt.KindWindow
			o.buf = binary.LittleEndian.AppendUint64(o.buf, uint64(o.window))
		}
	}
	h.Put(o.buf)
	o.buf = p.size.fit(o.buf)
}

// submitLocked gives a sealed entry to raft, and reports whether raft took it. If not, the partition steps down. It
// does not block, because Group.submit does not.
func (p *Partition) submitLocked(o *outgoing) bool {
	o.refused = false
	o.written = false
	o.futures++
	if err := p.proposer.submit(o.buf, o); err != nil {
		o.futures--
		o.refused = true
		p.endTurn()
		p.stepDownLocked(err)
		return false
	}
	return true
}

func (p *Partition) anyRefusedLocked() bool {
	for _, o := range p.inFlight {
		if o.refused {
			return true
		}
	}
	return false
}

// takeLocked removes the entry with this term and number from those in flight. It returns nil if there is no such entry.
func (p *Partition) takeLocked(term storage.Term, number uint64) *outgoing {
	for i, o := range p.inFlight {
		if o.term == term && o.number == number {
			p.removeLocked(i)
			return o
		}
	}
	return nil
}

func (p *Partition) removeLocked(i int) {
	last := len(p.inFlight) - 1
	copy(p.inFlight[i:], p.inFlight[i+1:])
	p.inFlight[last] = nil
	p.inFlight = p.inFlight[:last]
}

// markVoid marks an entry in flight as refused, because it was committed without records. The FSM goroutine calls it.
func (p *Partition) markVoid(h entryfmt.Header) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.inFlight {
		if o.term == h.Term && o.number == h.Number {
			o.refused = true
			p.retryRefusedLocked()
			return
		}
	}
}

// retryRefusedLocked does nothing until every entry in flight is known not to be in the log. Then it proposes them
// again in their order. Their bytes stay the same, because each entry still names the one that it follows. If this node
// no longer leads in their term, it answers them with an error instead.
//
// The wait always ends. If entries N and N+1 are in flight and raft refused N, then raft also refuses N+1, or N+1
// becomes void. Nothing new is submitted meanwhile (submitQueuedLocked).
func (p *Partition) retryRefusedLocked() {
	for _, o := range p.inFlight {
		if !o.refused {
			return
		}
	}
	if p.term == 0 {
		err := p.proposer.notLeader()
		for len(p.inFlight) > 0 {
			o := p.inFlight[0]
			p.removeLocked(0)
			p.failLocked(o, err)
		}
		p.submitQueuedLocked()
		return
	}
	if p.retry != nil {
		return // the timer will retry
	}
	for _, o := range p.inFlight {
		if !p.submitLocked(o) {
			return
		}
	}
	p.submitQueuedLocked()
}

// resolved handles the result of a future, on the resolver's goroutine. After a success there is nothing to answer,
// because the entry was applied before, and was then finished or found void.
func (o *outgoing) resolved(_ hraft.Future, err error) {
	p := o.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	o.futures--
	if err != nil {
		p.endTurn() // raft may not have written the entry
	}
	failed := p.proposer.Failed()
	switch {
	case o.finished: // its batches were answered
	case err == nil && failed == nil: // it was void, and is proposed again
	case err == nil || !notAppended(err):
		// The entry was committed but not applied, because the group failed. Or leadership was lost, and the entry may
		// still be in the log.
		p.stepDownLocked(p.proposer.notLeader())
		p.dropLocked(o)
		if err == nil {
			err = failed
		} else if errors.Is(err, hraft.ErrLeadershipLost) {
			err = ErrUnknownOutcome
		}
		if !errors.Is(err, ErrUnknownOutcome) {
			err = fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
		}
		p.failLocked(o, err)
		p.retryRefusedLocked()
	case errors.Is(err, hraft.ErrLeadershipTransferInProgress):
		// raft has not appended the entry. The transfer may fail and leave this node the leader, so try again soon.
		o.refused = true
		p.delayRetryLocked()
		p.retryRefusedLocked()
	default:
		// raft has not appended the entry, and takes no more. Step down; retryRefusedLocked then fails the batches.
		o.refused = true
		p.stepDownLocked(p.proposer.notLeader())
		p.retryRefusedLocked()
	}
	p.recycleLocked(o)
}

// dropLocked removes o from the entries in flight.
func (p *Partition) dropLocked(o *outgoing) {
	for i, other := range p.inFlight {
		if other == o {
			p.removeLocked(i)
			return
		}
	}
}

// transferRetry is how long the partition waits before it submits entries again that raft refused during a leadership
// transfer.
const transferRetry = 10 * time.Millisecond

// delayRetryLocked postpones the next proposal of refused entries by transferRetry.
func (p *Partition) delayRetryLocked() {
	if p.retry == nil {
		p.retry = time.AfterFunc(transferRetry, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.retry = nil
			p.retryRefusedLocked()
		})
	}
}

// stepDownLocked stops accepting publishes and answers the queued batches
// with err. Entries in flight are answered when raft resolves their futures.
func (p *Partition) stepDownLocked(err error) {
	if p.term == 0 {
		return
	}
	p.term = 0
	clear(p.flights)
	p.claimed = nil
	p.forgetInputsLocked(err)
	p.forgetKeysLocked()
	for o := p.nextLocked(); o != nil; o = p.nextLocked() {
		p.failLocked(o, err)
	}
	p.retryRefusedLocked()
}

// failLocked answers every batch of an entry with err.
func (p *Partition) failLocked(o *outgoing, err error) {
	for _, pend := range o.pendings {
		pend.Err = err
		p.answers = append(p.answers, pend)
	}
	for _, d := range o.waiters {
		d.pending.Err = err
		p.answers = append(p.answers, d.pending)
	}
	p.finishLocked(o)
	p.answerLocked()
}

// finishLocked releases the resources of an answered entry.
func (p *Partition) finishLocked(o *outgoing) {
	o.finished = true
	p.cfg.Budget.release(o.charged, o.shares...)
	o.charged = 0
	o.shares = nil
	p.recycleLocked(o)
}

// recycleLocked keeps a finished entry for reuse, without its buf, when raft has resolved all its futures.
func (p *Partition) recycleLocked(o *outgoing) {
	if !o.finished || o.futures > 0 || len(p.spare) > 2*MaxInFlight {
		return
	}
	clear(o.pendings)
	clear(o.waiters)
	*o = outgoing{partition: p, pendings: o.pendings[:0], waiters: o.waiters[:0]}
	p.spare = append(p.spare, o)
}

// answerLocked passes p.answers to Committed, from a goroutine that runs until there are no more answers.
func (p *Partition) answerLocked() {
	if p.answering || len(p.answers) == 0 {
		return
	}
	p.answering = true
	p.background.Go(func() {
		for {
			p.mu.Lock()
			done := p.answers
			p.answers = nil
			p.answering = len(done) > 0
			p.mu.Unlock()
			if len(done) == 0 {
				return
			}
			p.answerMu.Lock()
			p.cfg.Committed(done)
			p.answerMu.Unlock()
		}
	})
}
