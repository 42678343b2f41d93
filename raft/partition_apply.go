package raft

import (
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

func storageOffset(n uint64) storage.Offset { return storage.Offset(n) }

// partitionMachine is the StateMachine of a Partition's group. raft's FSM goroutine calls it.
type partitionMachine struct{ *Partition }

var _ recordMachine = partitionMachine{}

// Apply applies one committed entry. It reads the header, the descriptors, and the size and checksum of each batch.
func (m partitionMachine) Apply(e storage.Entry) any {
	p := m.Partition
	if e.Payload == nil {
		// The entry is damaged and there is no other copy. Its offsets stay. Its producers will get a sequence gap.
		// An entry without records may have been a control entry, so the attachment must learn that it is missing.
		if a, ok := p.cfg.Attachment.(Skipper); ok && e.Records == 0 {
			a.Skip()
		}
		p.mu.Lock()
		p.setEndLocked(e)
		p.mu.Unlock()
		p.raiseHighWatermark(p.state.end)
		p.cfg.Advanced()
		return nil
	}
	h, err := entryfmt.ParseHeader(e.Payload)
	if err != nil {
		// StoreLogs never stores such an entry.
		p.group.fail(err)
		return nil
	}
	switch {
	case h.Kind == entryfmt.KindLogStart:
		p.applyLogStart(entryfmt.LogStart(e.Payload))
	case h.Kind == entryfmt.KindAgeMark:
		p.applyAgeMark(entryfmt.AgeMarkOf(e.Payload))
	case h.Kind == entryfmt.KindControl:
		if err := p.applyControl(e.Payload[entryfmt.HeaderBytes:]); err != nil {
			p.group.fail(fmt.Errorf("raft: the control entry at index %d: %w", e.Index, err))
		}
	case h.Kind == entryfmt.KindSourceCommands:
		if err := p.applySourceCommands(e.Payload[entryfmt.HeaderBytes:]); err != nil {
			p.group.fail(fmt.Errorf("raft: the commands for sources at index %d: %w", e.Index, err))
		}
	case h.Kind == entryfmt.KindRestored:
		if e.Records > 0 {
			p.applyRestored(e, h)
		}
	case e.Records == 0:
		// StoreLogs has made this data entry void (see the package comment). Its proposer submits it again.
		p.markVoid(h)
	default:
		p.applyData(e, h)
	}
	return nil
}

// sequenceRun is a range of records of one producer that follow each other in an entry.
type sequenceRun struct {
	producer uint64
	epoch    uint16
	seqRange
	batches int
}

// applyData applies an entry with records. It first submits the next entry to raft, so that the disk is not idle,
// unless that entry waits for more batches (producerWait). Then it updates the producer table, and then it answers the
// batches.
func (p *Partition) applyData(e storage.Entry, h entryfmt.Header) {
	var marks sources.Marks
	if h.Kind == entryfmt.KindSources {
		var err error
		marks, err = sources.DecodeMarks(entryfmt.Marks(e.Payload), h.Records)
		if err != nil {
			p.group.fail(fmt.Errorf("raft: the sources of the entry at index %d: %w", e.Index, err))
			return
		}
	}
	p.mu.Lock()
	// o is nil unless this node proposed the entry and still has its batches to answer.
	o := p.takeLocked(h.Term, h.Number)
	if o != nil {
		p.recordLatencyLocked(time.Since(o.sealed))
		p.startWaitLocked(o)
		p.submitQueuedLocked()
	}
	p.mu.Unlock()

	var quorum, voters uint8
	var times EntryTimes
	if o != nil {
		quorum, voters = p.proposer.Quorum()
		if p.cfg.Observer != nil {
			times = p.timesOf(o, e)
		}
	}
	// Walk the batches without the lock: give each pending batch its offset, and collect the producers' sequences.
	p.sequences = p.sequences[:0]
	p.sums = p.sums[:0]
	offset := e.Base
	rest := e.Payload[entryfmt.HeaderBytes : entryfmt.HeaderBytes+int(h.Region)]
	sumsKnown := true // all batches could be parsed, so their checksums are known
	for i := range int(h.Batches) {
		d := entryfmt.DescriptorAt(e.Payload, h, i)
		size, sum, ok := firstBatch(rest)
		if ok {
			rest = rest[size:]
		}
		sumsKnown = sumsKnown && ok
		if o != nil {
			pend := o.pendings[i]
			pend.Offset = offset
			pend.Term = e.Term
			pend.Quorum = quorum
			pend.Voters = voters
			if pend.Times != nil {
				*pend.Times = times
			}
		}
		if d.Producer != 0 {
			p.addRun(d, offset, e.Term)
			p.sums = append(p.sums, batchSum{count: d.Count, sum: sum})
		}
		offset += storage.Offset(d.Count)
	}

	p.mu.Lock()
	p.state.advance(h.Time)
	sums := p.sums
	for _, r := range p.sequences {
		runSums := sums[:r.batches]
		sums = sums[r.batches:]
		if !sumsKnown {
			// The checksums of this entry are unreliable, so record the sequences without them.
			runSums = nil
		}
		p.state.table.record(r.producer, r.epoch, r.seqRange, p.state.elapsed, runSums...)
		if o == nil {
			continue
		}
		// The producer table now covers these sequences, so they no longer count as in flight.
		if f := p.flights[r.producer]; f != nil {
			f.remove(o)
			if len(f.ranges) == 0 {
				p.forgetFlightLocked(r.producer, f)
			}
		}
	}
	p.state.table.expire(p.state.elapsed)
	if h.Kind.HasIDs() {
		p.applyIDsLocked(e, h)
	}
	if len(marks.Records) > 0 {
		p.applyMarksLocked(e, &marks)
	}
	p.setEndLocked(e)
	// After a failure nothing is acknowledged: the entry's future answers the batches, with an error.
	answer := o != nil && p.proposer.Failed() == nil
	if answer {
		p.done = append(p.done[:0], o.pendings...)
		for _, d := range o.waiters { // the entry is no longer in flight, so no more duplicates can join it
			d.pending.Err = d.refusal
			if d.refusal == nil {
				d.pending.Offset = e.Base + storage.Offset(d.at)
				d.pending.Term = e.Term
				d.pending.Duplicate = true
				d.pending.Quorum = quorum
				d.pending.Voters = voters
			}
			p.done = append(p.done, d.pending)
		}
		p.finishLocked(o)
	}
	p.mu.Unlock()

	// The high watermark moves before the acknowledgement, so that a producer that got its acknowledgement can read the
	// records. Readers are told before producers, so they get the records one write earlier.
	p.raiseHighWatermark(p.state.end)
	p.cfg.Advanced()
	if answer {
		p.answerMu.Lock()
		p.cfg.Committed(p.done)
		p.answerMu.Unlock()
		clear(p.done)
		if p.cfg.Observer != nil { // last, because nobody waits for it
			p.cfg.Observer.Entry(times)
		}
	}
}

// setEndLocked moves the end of the applied records to the end of e.
func (p *Partition) setEndLocked(e storage.Entry) {
	p.state.end = e.Base + storage.Offset(e.Records)
	p.stamp = max(p.stamp, p.state.time)
}

// raiseHighWatermark raises the high watermark but never lowers it. After a restart it may be above the last applied
// record.
func (p *Partition) raiseHighWatermark(to storage.Offset) {
	for {
		current := p.highWatermark.Load()
		if uint64(to) <= current || p.highWatermark.CompareAndSwap(current, uint64(to)) {
			return
		}
	}
}

// addRun notes a batch for the producer table. If the batch continues the previous one, they are merged.
func (p *Partition) addRun(d Descriptor, offset storage.Offset, term storage.Term) {
	r := sequenceRun{
		producer: d.Producer,
		epoch:    d.Epoch,
		seqRange: seqRange{sequence: d.Sequence, count: uint64(d.Count), offset: offset, term: term},
		batches:  1,
	}
	if n := len(p.sequences); n > 0 {
		last := &p.sequences[n-1]
		sameProducer := last.producer == r.producer && last.epoch == r.epoch
		continues := last.end() == r.sequence && last.offset+storage.Offset(last.count) == offset
		if sameProducer && continues {
			last.count += r.count
			last.batches++
			return
		}
	}
	p.sequences = append(p.sequences, r)
}

// Snapshot encodes the state. It needs no lock, because only this goroutine changes the state.
func (m partitionMachine) Snapshot() ([]byte, error) {
	m.state.attached = m.cfg.Attachment.Snapshot()
	defer func() { m.state.attached = nil }()
	return m.state.encode(), nil
}

// Restore replaces the state.
func (m partitionMachine) Restore(data []byte) error {
	p := m.Partition
	state, err := decodeState(data, defaultLimits)
	if err != nil {
		return err
	}
	if err := p.cfg.Attachment.Restore(state.attached); err != nil {
		return err
	}
	state.attached = nil
	p.mu.Lock()
	p.state = state
	p.setStopwatchLocked(time.Now())
	p.restored.Add(1)
	p.stamp = max(p.stamp, state.time)
	p.mu.Unlock()
	p.raiseHighWatermark(state.end)
	// If the log was cut at a corrupt entry, it may end below the log start. This replica then lags.
	if b := p.cfg.Log.Bounds(); p.LocalStart() > b.End {
		p.logStart.Store(uint64(b.Start))
	}
	// If a snapshot was installed, the log begins at the snapshot, even if the leader had not moved the log start yet.
	p.setLogStart(max(state.logStart, p.cfg.Log.Bounds().Start))
	return nil
}
