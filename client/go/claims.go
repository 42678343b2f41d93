package client

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// A worker keeps its jobs through a leader change. Its next CONSUME claims the jobs that the application has, and those
// whose answers are not settled. New answers wait until CLAIMED says which claims hold, because the offset of a refused
// one may stand for another delivery by then.

// leastClaim is the least ack wait that a claim asks for, so that an answer which waits for CLAIMED comes in time.
const leastClaim = time.Second

// claims is what a worker takes from one session of a partition to the next.
type claims struct {
	ticket  uint64
	newest  int64 // all its records were stored by this time, Unix ms
	away    bool  // a session with a ticket has ended, and no leader has answered the claims yet
	jobs    jobTable
	pending []pendingAnswer // only while away
}

// pendingAnswer is an answer that waits for the next leader.
type pendingAnswer struct {
	answer
	from    *memberSession
	claimed bool // it is an ack, and the last CONSUME has carried it
}

// carryLocked keeps an answer of a session that has ended for the next leader, if that one can take it.
func (p *queuePart) carryLocked(s *memberSession, a answer) {
	ends := a.outcome == wire.OutcomeDone || a.failure != nil
	if p.away && ends && !a.refused {
		p.pending = append(p.pending, pendingAnswer{answer: a, from: s})
	} else {
		p.lostLocked(s, a)
	}
}

// claimLocked returns the claims for a CONSUME.
func (p *queuePart) claimLocked() wire.Claims {
	var all []wire.Claim
	add := func(r span, deliveries uint32, wait time.Duration, key uint64) {
		all = append(all, wire.Claim{Offset: r.start, Count: r.end - r.start,
			Deliveries: deliveries, Wait: wholeMs(wait), Key: key})
	}
	var acked spans
	for i := range p.pending {
		if a := &p.pending[i]; a.failure == nil {
			a.claimed = true
			acked.add(a.span)
		}
	}
	p.dropSupersededLocked(acked)
	for _, r := range acked {
		add(r, 0, 0, 0)
	}
	for _, a := range p.pending {
		if a.failure != nil {
			add(a.span, a.failure.deliveries, max(p.q.ackWait, leastClaim), 0)
		}
	}
	for _, j := range p.jobs.all {
		j.extended = false
		add(span{j.offset, j.offset + 1}, j.deliveries, max(j.left(), leastClaim), j.key)
	}
	slices.SortFunc(all, func(a, b wire.Claim) int { return cmp.Compare(a.Offset, b.Offset) })
	all = slices.CompactFunc(all, func(a, b wire.Claim) bool { return a.Offset == b.Offset })
	if len(all) > wire.MaxClaims {
		p.loseLocked(spans{{all[wire.MaxClaims].Offset, all[len(all)-1].End()}})
		all = all[:wire.MaxClaims]
	}
	return wire.Claims{Ticket: p.ticket, Time: uint64(p.newest), Jobs: all}
}

// dropSupersededLocked forgets the deliveries of records that the worker has acked, or has got again. The Nak of an
// earlier delivery would otherwise hit the running one.
func (p *queuePart) dropSupersededLocked(acked spans) {
	last := make(map[uint64]uint32)
	for _, j := range p.jobs.all {
		last[j.offset] = max(last[j.offset], j.deliveries)
	}
	for _, a := range p.pending {
		if a.failure != nil {
			last[a.start] = max(last[a.start], a.failure.deliveries)
		}
	}
	superseded := func(offset uint64, deliveries uint32) bool {
		return deliveries < last[offset] || acked.contains(offset)
	}
	p.jobs.removeFunc(func(j *job) bool { return superseded(j.offset, j.deliveries) })
	p.pending = slices.DeleteFunc(p.pending, func(a pendingAnswer) bool {
		return a.failure != nil && superseded(a.start, a.failure.deliveries)
	})
}

// claimedLocked takes the leader's answer to the claims, and sends what has waited for it.
func (p *queuePart) claimedLocked(s *memberSession, c *wire.Claimed) {
	var refused spans
	for _, r := range c.Refused {
		refused.add(span{r.Offset, r.End()})
	}
	p.loseLocked(refused)
	p.ticket = c.Ticket
	s.ticketed = c.Ticket != 0
	s.generation = c.Generation
	for _, a := range p.pending {
		switch {
		case a.failure != nil:
			p.failLocked(a.answer)
		case a.claimed:
			p.doubts.remove(a.span)
		default:
			p.doneLocked(a.start)
		}
	}
	p.flushLocked()
	for _, j := range p.jobs.all {
		p.held++
		if j.extended {
			p.sendLocked(wire.Consumed{Offset: j.offset, Count: 1, Outcome: wire.OutcomeExtend, Delay: wholeMs(max(j.left(), 1))})
		}
	}
	p.away = false
	p.pending = nil
	p.unconfirmed = p.doubts.end()
	p.m.changedLocked()
}

// loseLocked gives up the jobs and the pending answers with these offsets.
func (p *queuePart) loseLocked(offsets spans) {
	p.jobs.removeFunc(func(j *job) bool { return offsets.contains(j.offset) })
	p.pending = slices.DeleteFunc(p.pending, func(a pendingAnswer) bool {
		lost := len(offsets.within(a.span)) > 0
		if lost {
			p.lostLocked(a.from, a.answer)
		}
		return lost
	})
}

// dropClaimsLocked gives up all jobs and pending answers of a worker, because no leader will take its claims.
func (p *memberPart) dropClaimsLocked() {
	if q, ok := p.kind.(*queuePart); ok {
		for _, a := range q.pending {
			q.lostLocked(a.from, a.answer)
		}
		q.claims = claims{ticket: q.ticket} // a later leader may still wait for the ticket
	}
}
