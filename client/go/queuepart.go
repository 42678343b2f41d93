package client

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// queuePart is what a queue knows of one partition.
type queuePart struct {
	*memberPart
	q               *Queue
	held            int        // records that the application has and has not answered
	done            spans      // acknowledged by the application, not sent yet
	doneCount       int        // number of records in done
	unsettled       []answer   // the CONSUMED frames that the node has not confirmed (settled) yet
	answered        uint64     // how many CONSUMED of this session are settled
	lostAcks        []lostAcks // unconfirmed acks of earlier sessions
	unconfirmedAcks spans      // acked or rejected since the last Flush, and not known to be stored
	// Records with a key that the application has acknowledged in this session. When acked[0] is full, it replaces
	// acked[1], which bounds the memory.
	acked            [2]spans
	hasMaxDeliveries bool // the queue has MaxDeliveries, so the node must learn of each record that the application begins
	keyed            bool // the application has got a record with a key

	claims
}

// isDoneLocked reports whether the application has acknowledged a record that is redelivered, and does not need it.
//
// With a key, that holds only within a session. A new leader may have repeated an older record of the key, so this one
// has to follow. But a copy that was sent because the answer was late must not reach the application: another worker
// may have the next record of the key by now.
func (p *queuePart) isDoneLocked(r *Record, in *delivered) bool {
	if len(r.Key) == 0 {
		return p.ackedBeforeLocked(span{r.Offset, r.Offset + 1}, r.stored)
	}
	if in.anew.contains(r.Offset) {
		p.acked[0].remove(span{r.Offset, r.Offset + 1})
		p.acked[1].remove(span{r.Offset, r.Offset + 1})
		return false
	}
	return p.acked[0].contains(r.Offset) || p.acked[1].contains(r.Offset)
}

// settledAcksLocked returns the remembered acks in r that the node has answered. If a first delivery of such a record
// arrives after that answer, it is not a late copy: a redrive has reopened the record.
func (p *queuePart) settledAcksLocked(r span) (settled spans) {
	acked := p.acked[0].within(r)
	for _, older := range p.acked[1].within(r) {
		acked.add(older)
	}
	if len(acked) == 0 {
		return nil
	}
	open := p.done.within(r)
	for _, a := range p.unsettled {
		if a.outcome == wire.OutcomeDone && !a.refused {
			open.add(a.span)
		}
	}
	for _, part := range acked {
		for _, o := range open.within(part) {
			if part.start < o.start {
				settled = append(settled, span{part.start, o.start})
			}
			part.start = o.end
		}
		if part.start < part.end {
			settled = append(settled, part)
		}
	}
	return settled
}

// ackedLocked remembers a record with a key for isDoneLocked.
func (p *queuePart) ackedLocked(offset uint64) {
	if len(p.acked[0]) >= maxAckRanges {
		p.acked = [2]spans{p.acked[1][:0], p.acked[0]}
	}
	p.acked[0].add(span{offset, offset + 1})
}

// doneLocked notes that a record is done. The client sends this at once if the node owes no answer. Otherwise it
// collects, so that one frame can be about many records.
func (p *queuePart) doneLocked(offset uint64) {
	p.done.add(span{offset, offset + 1})
	p.doneCount++
	s := p.session
	if s == nil {
		return
	}
	// Also send at half of the hold limit: the node counts unsent acks as held records, and would stop delivering.
	if s.sent == s.answered || 2*p.doneCount >= p.q.holdLimit {
		p.flushLocked()
	}
}

func (p *queuePart) flushLocked() {
	if p.doneCount == 0 || p.session == nil || !p.session.ready {
		return
	}
	p.addDoneLocked()
	p.session.cn.out.writeSoon()
}

// addDoneLocked queues the acks that were collected. The caller has to write.
func (p *queuePart) addDoneLocked() {
	for _, r := range p.done {
		p.unsettled = append(p.unsettled, ackOf(r))
		p.session.addConsumedLocked(wire.Consumed{Offset: r.start, Count: r.end - r.start, Outcome: wire.OutcomeDone})
	}
	p.done = p.done[:0]
	p.doneCount = 0
}

// sendLocked sends an answer. The partition must have a session.
func (p *queuePart) sendLocked(c wire.Consumed) {
	p.unsettled = append(p.unsettled, answerOf(c))
	p.session.consumedLocked(c)
}

// failLocked sends a Nak or a Reject. It keeps the whole answer, so that it can be sent again to another leader.
func (p *queuePart) failLocked(a answer) {
	p.unsettled = append(p.unsettled, a)
	p.session.consumedLocked(a.failure.Consumed)
}

// beginLocked notes that the application gets a record whose ack wait has begun at since. If it tells the node, the
// caller has to write.
func (p *queuePart) beginLocked(d *Delivery, since time.Time) (told bool) {
	p.jobs.add(d, since, p.q.ackWait)
	p.m.c.stats.received.Add(1)
	if d.Deliveries <= 1 && !p.hasMaxDeliveries {
		// A first delivery needs no report unless the queue limits the number of deliveries.
		return false
	}
	p.addDoneLocked() // if this record kills the application, those that it has acked must not count as failed
	p.unsettled = append(p.unsettled, answer{outcome: wire.OutcomeBegun})
	p.session.addConsumedLocked(wire.Consumed{Offset: d.Offset, Count: 1, Outcome: wire.OutcomeBegun})
	return true
}

func (p *queuePart) completeConsume(q *wire.Consume) {
	if q.Join == wire.JoinAgain {
		q.Claims = p.claimLocked()
	}
	q.MaxInFlight = uint32(p.q.holdLimit)
	if p.q.onDemand {
		q.Credit = 0
	}
}

func (p *queuePart) onJoined(s *memberSession) {
	s.tellPausedLocked(p.q.paused)
	p.answered = 0
	p.hasMaxDeliveries = false
	if p.q.paused {
		s.allowance.askForLocked(0)
	} else if p.q.onDemand {
		p.q.askLocked()
	}
}

// adoptLocked makes the worker follow the stored settings of the queue.
func (p *queuePart) adoptLocked(s wire.Settings) {
	q := p.q
	if s.AckWait < q.ackWait && q.timer != nil {
		q.timer.Reset(s.AckWait / 4)
	}
	q.ackWait = s.AckWait
	p.hasMaxDeliveries = s.MaxDeliveries > 0
}

func (p *queuePart) onRecords(s *memberSession, f wire.Frame) (*delivered, error) {
	var h wire.DeliverHeader
	runs, err := h.Decode(f.Body)
	if err != nil {
		return nil, err
	}
	d := &delivered{header: h.Records, runs: runs, deliveries: h.Deliveries}
	if h.Deliveries == 1 {
		d.anew = p.settledAcksLocked(span{h.Records.First, h.Records.Next})
	}
	s.noteRunsLocked(d)
	p.sendAgainLocked(span{h.Records.First, h.Records.Next})
	if p.q.onDemand || p.q.paused {
		return p.demandedLocked(s, d)
	}
	p.q.returnSoonLocked()
	return d, nil
}

func (p *queuePart) confirmLoss(_ *memberSession, c wire.Consumed) { p.sendLocked(c) }

func (p *queuePart) onOwnership(*memberSession, wire.Ownership) error {
	return protocolError("OWNERSHIP of a queue")
}

func (p *queuePart) onSettled(_ *memberSession, count uint64) {
	for _, a := range p.unsettled[:count-p.answered] {
		if a.final() && !a.refused {
			p.unconfirmedAcks.remove(a.span)
		}
	}
	p.unconfirmed = p.unconfirmedAcks.end()
	p.unsettled = p.unsettled[count-p.answered:]
	p.answered = count
	if len(p.unsettled) == 0 {
		p.unsettled = nil
		p.flushLocked()
	}
}

func (p *queuePart) onRefused(_ *memberSession, number uint64) {
	a := &p.unsettled[number-p.answered-1]
	a.refused = true
	if a.extends != nil { // the job is lost, so the worker must not claim it
		p.jobs.removeFunc(func(j *job) bool { return j.answered == a.extends })
	}
	repeats := !p.keyed && p.ackedBeforeLocked(a.span, 0) // they have been counted
	if !repeats && a.outcome != wire.OutcomeBegun {
		p.noteUnconfirmedLocked(*a, 1)
	}
}

func (p *queuePart) willResend() bool { return len(p.pending) > 0 }

func (p *queuePart) onSessionEnd(s *memberSession, fenced bool) {
	// With a ticket, the worker can claim its jobs at the next leader (claims.go). Without one, it gives them up.
	if !p.betweenLeaders {
		// This leader has taken the overdue jobs back, and another worker may have finished them. If their records are
		// gone too, the next leader would take a claim for a job that still runs, and let it store its results again.
		p.jobs.removeFunc(func(j *job) bool { return j.left() < 0 })
	}
	p.betweenLeaders = p.betweenLeaders || s.ticketed
	p.newest = max(p.newest, s.newest)
	if !p.betweenLeaders {
		p.dropClaimsLocked()
	}
	for _, a := range p.unsettled {
		p.carryLocked(s, a)
	}
	for _, r := range p.done {
		p.carryLocked(s, ackOf(r))
	}
	if fenced {
		p.lostAcks = nil // an operator may have moved the queue back
	}
	p.acked = [2]spans{}
	p.done = nil
	p.unsettled = nil
	p.doneCount = 0
	p.held = 0
}
