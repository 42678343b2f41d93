package client

import (
	"cmp"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// A queue worker keeps its jobs (delivered records) when a partition gets a new leader. For that it sends claims in its
// next CONSUME: for the jobs that the application still works on, and for acks and naks that the old leader has not
// confirmed. The leader answers with CLAIMED, which lists the claims that it refuses. Until then the worker holds back
// new acks and naks, because the offset of a refused claim may belong to another delivery by then.

// minClaimWait is the shortest ack wait that a claim asks for, so that an ack which waits for CLAIMED is still in time.
const minClaimWait = time.Second

// claims is the state that a worker carries from one session of a partition to the next.
type claims struct {
	ticket         uint64 // a number from the last CLAIMED, which entitles the next CONSUME to claim jobs; 0: none
	newest         int64  // no claimed record was stored after this time, Unix ms
	betweenLeaders bool   // a session with a ticket has ended, and no leader has answered the claims yet
	jobs           jobTable
	pending        []pendingAnswer // only while betweenLeaders is set
}

// pendingAnswer is an answer that waits for the next leader.
type pendingAnswer struct {
	answer
	from    *memberSession
	claimed bool // it is an ack, and the last CONSUME has carried it
}

// carryLocked keeps an answer whose session has ended, to send it to the next leader. If the worker cannot claim the
// record, it counts the answer as lost instead.
func (p *queuePart) carryLocked(s *memberSession, a answer) {
	endsJob := a.outcome == wire.OutcomeDone || a.failure != nil
	if p.betweenLeaders && endsJob && !a.refused {
		p.pending = append(p.pending, pendingAnswer{answer: a, from: s})
	} else {
		p.lostLocked(s, a)
	}
}

// claimLocked returns the claims for a CONSUME.
func (p *queuePart) claimLocked() wire.Claims {
	var all []wire.Claim
	add := func(r span, claim wire.Claim) {
		claim.Offset = r.start
		claim.Count = r.end - r.start
		claim.Wait = wholeMs(claim.Wait)
		all = append(all, claim)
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
		add(r, wire.Claim{}) // a claim without deliveries is an ack
	}
	for _, a := range p.pending {
		// The worker claims a job with a pending Nak or Reject as if it still ran, and sends that answer after CLAIMED.
		if a.failure != nil {
			add(a.span, wire.Claim{Deliveries: a.failure.deliveries, Wait: max(p.q.ackWait, minClaimWait)})
		}
	}
	for _, j := range p.jobs.all {
		// The claim carries the job's current deadline. Only an extension after this point needs a frame of its own.
		j.extended = false
		add(span{j.offset, j.offset + 1}, wire.Claim{
			Deliveries: j.deliveries,
			Wait:       max(j.left(), minClaimWait),
			Key:        j.key,
		})
	}
	slices.SortFunc(all, func(a, b wire.Claim) int { return cmp.Compare(a.Offset, b.Offset) })
	// A CONSUME has at most one claim for an offset, and wire.MaxClaims in all. The worker gives up the rest.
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

// claimedLocked handles CLAIMED: it drops the refused claims, and sends the answers that were held back.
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
			// The claim itself was the ack, and the leader has accepted it.
			p.unconfirmedAcks.remove(a.span)
		default:
			// The application acked the record after the CONSUME was sent.
			p.doneLocked(a.start)
		}
	}
	p.flushLocked()
	for _, j := range p.jobs.all {
		p.held++
		if j.extended {
			// The application has extended the job since the claim, so the leader has an outdated deadline.
			p.sendLocked(wire.Consumed{
				Offset:  j.offset,
				Count:   1,
				Outcome: wire.OutcomeExtend,
				Delay:   wholeMs(max(j.left(), 1)),
			})
		}
	}
	p.betweenLeaders = false
	p.pending = nil
	p.unconfirmed = p.unconfirmedAcks.end()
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
