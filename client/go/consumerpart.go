package client

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// consumerPart is the state of one partition in a member of a consumer group.
//
// The member "loses its place" when it may not continue where it was, for example because another member may have had
// the partition. It then restarts at the committed offset, so uncommitted records are redelivered.
//
// An offset passes through these fields in order: the node has sent the record (received), the application has got it
// (next) and processed it (finished), the member has sent the commit (commitSent), and the node has stored it
// (committed).
type consumerPart struct {
	*memberPart
	c                 *Consumer
	granted           bool     // the partition was granted at least once, so the offsets below are set
	owned             bool     // the partition belongs to this member
	recalled          bool     // the node has asked for the partition back
	fenced            bool     // another member may have had it since, so this one restarts where the node says
	assignmentSeq     uint64   // increases each time that the member loses its place
	next              uint64   // offset after the last record that the application got
	finished          uint64   // offset after the last record that the application has finished
	yielded           uint64   // like next, but not advanced over records that the filter skipped
	yieldedBeforeLoss uint64   // the value of yielded when the member lost its place, until CommitAll reports that
	forwardFailedEnd  uint64   // offset after the last record whose results Forward could not publish
	doneBelow         uint64   // the highest position that the member has sent, and that no grant has taken back
	received          uint64   // the node accepts positions up to this offset
	commitSent        uint64   // the last position that this session has sent in a CONSUMED
	commits           []uint64 // the positions in CONSUMED frames that the node has not confirmed (settled) yet
	answered          uint64   // how many CONSUMED frames of this session the node has confirmed
	committed         uint64   // the last position that is on stable storage

	expiry *time.Timer // reports the partition as lost if the member does not get it back; see expireLocked
}

// progressLocked returns how far the application is: the offsets after the last record that it got, and after the last
// one that it has finished.
func (p *consumerPart) progressLocked() (next, finished uint64) {
	next = p.next
	finished = p.finished
	// The iteration keeps its progress in the current partition in atomics, which may be ahead of the fields of p.
	if p.c.part == p && p.c.assignmentSeq == p.assignmentSeq {
		next = max(next, p.c.next.Load())
		finished = max(finished, p.c.finished.Load())
	}
	if finished >= p.yieldedLocked() { // the filter has left out the rest
		finished = max(finished, p.next)
	}
	return next, finished
}

// yieldedLocked returns the offset after the last record that the application got.
func (p *consumerPart) yieldedLocked() uint64 {
	if next := p.c.next.Load(); p.c.part == p && p.c.assignmentSeq == p.assignmentSeq && next > p.next {
		return next
	}
	return p.yielded
}

// fenceLocked notes that the member has lost its place. The records that are not committed are redelivered.
func (p *consumerPart) fenceLocked() {
	if yielded := p.yieldedLocked(); yielded > p.committed {
		p.yieldedBeforeLoss = yielded
		if !p.c.manual { // otherwise the application's commit fails
			p.unconfirmed = p.c.batch.limitLocked(p, yielded)
		}
	}
	p.next = p.committed
	p.finished = p.committed
	p.yielded = p.committed
	p.fenced = true
	p.assignmentSeq++
	p.c.noteChangeLocked()
}

// commitLocked sends the position if there is a new one.
func (p *consumerPart) commitLocked() {
	_, finished := p.progressLocked()
	to := min(finished, p.received)
	if !p.owned || to <= p.commitSent {
		return
	}
	p.session.consumedLocked(wire.Consumed{Offset: p.commitSent, Count: to - p.commitSent, Outcome: wire.OutcomeDone})
	p.commitSent = to
	p.doneBelow = max(p.doneBelow, to)
	p.commits = append(p.commits, to)
}

// releaseLocked returns the partition if the node wants it back and the application has finished all records that it
// got.
func (p *consumerPart) releaseLocked() {
	_, awaitsCallback := p.c.reported[p]
	if next, finished := p.progressLocked(); p.recalled && finished >= next && !awaitsCallback {
		p.returnLocked()
	}
}

// returnLocked returns a partition that the node wants back.
func (p *consumerPart) returnLocked() {
	p.commitLocked()
	p.owned = false
	p.recalled = false
	p.fenced = true
	p.session.cn.out.add(wire.Ownership{Change: wire.OwnershipReturned}.AppendTo(nil, p.session.corr))
	p.session.cn.out.writeSoon()
}

// The methods from here to onSessionEnd implement partKind, which documents them.

func (p *consumerPart) completeConsume(*wire.Consume) {}

func (p *consumerPart) willResend() bool {
	return p.unconfirmed > p.leaderCommitted && !p.owned && !p.fenced
}

func (p *consumerPart) onJoined(s *memberSession) {
	s.tellPausedLocked(p.c.paused.has(p))
	p.answered = 0
}

func (p *consumerPart) confirmLoss(s *memberSession, c wire.Consumed) {
	s.consumedLocked(c)
	p.commits = append(p.commits, p.commitSent)
}

func (p *consumerPart) onOwnership(s *memberSession, o wire.Ownership) error {
	switch {
	case o.Change == wire.OwnershipGranted && !p.owned:
		// The member restarts at the node's offset on the first grant, after it has lost its place, or if the node's
		// offset is below what was committed.
		if !p.granted || p.fenced || o.Offset < p.committed { // otherwise the application continues where it was
			p.next = o.Offset
			p.finished = o.Offset
			p.yielded = o.Offset
			p.doneBelow = min(p.doneBelow, o.Offset)
			if p.granted {
				p.assignmentSeq++
			}
		}
		p.next = max(p.next, o.Offset)
		p.finished = max(p.finished, o.Offset)
		p.granted = true
		p.owned = true
		p.fenced = false
		// The node sends from o.Offset, but the application may be further. commitLocked may commit up to that point.
		p.received, _ = p.progressLocked()
		p.commitSent = o.Offset
		p.committed = o.Offset
		p.leaderCommitted = o.Offset
		p.expiry = nil
		p.commitLocked()
		p.m.changedLocked()
		p.c.noteChangeLocked()
		return nil
	case o.Change == wire.OwnershipRewound && s.rewinds > 0:
		// The node confirms a rewind (parkLocked). The records after this frame start at the requested offset.
		s.rewinds--
		return nil
	case o.Change == wire.OwnershipLost && !p.owned:
		p.fenceLocked()
		p.m.changedLocked()
		return nil
	case o.Change == wire.OwnershipRecalled && p.owned:
		p.recalled = true
		p.stopLocked()
		s.dropLocked()
		p.c.noteChangeLocked()
		// No callback for revoked partitions will run, so the release must not wait for one.
		if p.c.revoked == nil && p.c.reported[p] == p.assignmentSeq {
			delete(p.c.reported, p)
		}
		p.releaseLocked()
		return nil
	}
	return protocolError("OWNERSHIP %d of a partition that the member has: %t", o.Change, p.owned)
}

// stopLocked keeps the application from getting the rest of the frame that it reads.
func (p *consumerPart) stopLocked() {
	if p.c.part == p {
		p.c.skipFrame.Store(true)
	}
}

func (p *consumerPart) onRecords(s *memberSession, f wire.Frame) (*delivered, error) {
	d := new(delivered)
	var err error
	d.runs, err = d.header.Decode(f.Body)
	if err != nil {
		return nil, err
	}
	if !p.owned || p.recalled {
		return nil, protocolError("RECORDS of a partition that the member does not have")
	}
	if s.rewinds > 0 {
		// The node sent this frame before it learned of the rewind, and will send the records again.
		return nil, nil
	}
	s.noteRunsLocked(d)
	p.received = max(p.received, d.header.Next)
	if next, _ := p.progressLocked(); d.header.Next <= next { // the application got them on an earlier session
		return nil, nil
	}
	return d, nil
}

func (p *consumerPart) onSettled(_ *memberSession, count uint64) {
	n := count - p.answered
	p.committed = max(p.committed, p.commits[n-1])
	p.leaderCommitted = p.committed
	p.commits = p.commits[n:]
	p.answered = count
}

// onRefused handles a position that the node did not accept. The member may have lost its place, so it begins again
// where the node says.
func (p *consumerPart) onRefused(s *memberSession, _ uint64) { s.restartLocked(true) }

func (p *consumerPart) onSessionEnd(s *memberSession, fenced bool) {
	p.stopLocked()
	// The node may have granted the partition, and would then take the member for its last holder.
	maybeGranted := s.ready && !p.owned
	if fenced || maybeGranted {
		p.fenceLocked()
	}
	p.owned = false
	p.recalled = false
	p.commits = nil
	p.expireLocked()
	p.c.noteChangeLocked()
}

// readsLocked reports whether the application may get more records of the partition.
func (p *consumerPart) readsLocked() bool { return p.owned && !p.recalled }

// rewindLocked makes the iteration yield the partition's records again from offset on, as if it had never yielded them.
// frames holds these records, and yielded is the value that p.yielded had before them. Only the iterating goroutine
// calls it.
func (p *consumerPart) rewindLocked(offset, yielded uint64, frames []delivered) {
	c := p.c
	if c.part == p {
		c.part = nil
		c.records.endLocked()
	}
	offset = max(offset, p.finished)
	p.next = offset
	p.yielded = yielded
	if !c.manual {
		p.finished = offset
		c.commitSoonLocked()
	}
	switch {
	case !p.readsLocked():
		p.releaseLocked()
	case frames[0].session == p.session:
		p.session.requeueLocked(frames...)
	default: // the current session has skipped these records
		p.session.restartLocked(false)
	}
}
