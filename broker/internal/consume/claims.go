package consume

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// claims tracks the jobs that a queue worker says it got from an earlier leader. After an election, the new leader
// accepts or refuses each claim, in the order of offsets. The pump compares the claims with the log, so a worker can
// claim only records that the queue wants, and the queue learns their keys.
type claims struct {
	wire.Claims              // its Jobs has the claims that are not decided yet
	all         []wire.Claim // as the worker has sent them
	checked     uint64       // all claims below this offset are decided
	refused     []wire.OffsetRange
	decided     bool // all claims are decided; the answer waits until the acks are stored
}

// decideBelow marks all claims below offset as decided.
func (c *claims) decideBelow(offset uint64) {
	c.checked = max(c.checked, offset)
	for len(c.Jobs) > 0 && c.Jobs[0].End() <= c.checked {
		c.Jobs = c.Jobs[1:]
	}
}

// next returns the first offset that is claimed and not decided. There must be one.
func (c *claims) next() uint64 { return max(c.checked, c.Jobs[0].Offset) }

// refuse refuses what is left of the first open claim.
func (c *claims) refuse() {
	c.refused = append(c.refused, wire.OffsetRange{Offset: c.next(), Count: c.Jobs[0].End() - c.next()})
	c.Jobs = c.Jobs[1:]
}

// refuseRest refuses all claims that are not decided yet.
func (c *claims) refuseRest() {
	for len(c.Jobs) > 0 {
		c.refuse()
	}
}

// accepted returns the claims of which nothing is refused.
func (c *claims) accepted() []wire.Claim {
	refused := c.refused
	return slices.DeleteFunc(slices.Clone(c.all), func(job wire.Claim) bool {
		for len(refused) > 0 && refused[0].End() <= job.Offset {
			refused = refused[1:]
		}
		return len(refused) > 0 && refused[0].Offset < job.End()
	})
}

// nextClaimLocked returns a worker with open claims, and the offset from which the pump must read to check them. It
// returns nil if there is none. On the way, it decides the claims that need no read, and schedules the answer for each
// worker whose claims are all decided.
func (g *group) nextClaimLocked() (_ *Member, from uint64) {
	part := g.partition.part
	for _, m := range g.roster.claiming {
		c := &m.claims
		c.decideBelow(g.consumer.Floor) // records below the floor are done, so their claims succeed
		if start := part.Start(); len(c.Jobs) > 0 && min(c.next(), g.queue.Unoffered()) < start {
			// The check would have to read records that retention has deleted.
			if len(g.roster.absent) > 0 { // workers that have not returned may hold some of the deleted records too
				continue
			}
			g.claimDeletedLocked(start)
		}
		if len(c.Jobs) > 0 {
			// The queue must be offered all records in order, so the read starts before the claim if some are not
			// offered yet.
			from = min(c.next(), g.queue.Unoffered())
			noRoom := from < c.next() && g.queue.Full()
			if c.next() < part.High() && !noRoom {
				return m, from
			}
			// The claim is beyond the high watermark, or the queue is too full to reach it. No read can confirm it.
			c.refuseRest()
		}
		if !c.decided {
			c.decided = true
			g.queue.ClaimRemoved(&m.worker, c.accepted(), nowMs())
			// The claims may include acks, so the worker gets its answer only after those are replicated.
			g.afterLocked(func() { g.answerClaimsLocked(m) })
		}
	}
	return nil, 0
}

// claimDeletedLocked decides the claims of all workers below the start of the log. Retention has deleted these records,
// but the workers still have them. So only the unclaimed records count as lost.
func (g *group) claimDeletedLocked(start uint64) {
	type claim struct {
		*wire.Claim
		by *Member
	}
	var all []claim
	for _, m := range g.roster.claiming {
		m.claims.decideBelow(g.consumer.Floor)
		for i := 0; i < len(m.claims.Jobs) && m.claims.Jobs[i].Offset < start; i++ {
			all = append(all, claim{Claim: &m.claims.Jobs[i], by: m})
		}
		m.claims.decideBelow(start)
	}
	// Offer needs ascending offsets.
	slices.SortStableFunc(all, func(a, b claim) int { return cmp.Compare(a.Offset, b.Offset) })
	out := &g.partition.commands
	now := nowMs()
	deleted := consumers.Range{End: start}
	left := g.queue.Left(deleted)
	kept := offsets.Set{}
	for _, c := range all {
		keeps := c.Deliveries == 0 // the worker has processed these records already
		if c.Running() {
			// The log cannot supply the record, so the claim stands in for it. NoteSkipped marks the deleted offsets
			// before it as done; left, which was computed above, still has them for the count of lost records.
			g.queue.Skip(c.Offset, out)
			g.queue.NoteSkipped(out)
			g.queue.Offer(c.Offset, c.Key, now)
			keeps = keeps || g.queue.Claim(&c.by.worker, c.Offset, c.Key, c.Claim, now, out)
		}
		if keeps {
			kept.Append(offsets.Range{Start: c.Offset, End: c.End()})
		}
	}
	g.loseLocked(deleted, without(left, kept))
}

// without returns the offsets that are in all but not in kept. It sorts all.
func without(all []consumers.Range, kept offsets.Set) (rest []consumers.Range) {
	slices.SortFunc(all, func(a, b consumers.Range) int { return cmp.Compare(a.Start, b.Start) })
	var set offsets.Set
	for _, r := range all {
		set.Append(offsets.Range(r))
	}
	for _, r := range set.Without(kept) {
		rest = append(rest, consumers.Range(r))
	}
	return rest
}

// checkClaims decides the claims of the worker pm.claimant for pm.records, which the pump has read below end.
func (pm *pump) checkClaims(g *group, end uint64) {
	p := g.partition
	m := pm.claimant
	now := nowMs()
	p.mu.Lock()
	defer p.mu.Unlock()
	if g.ended || m.gone {
		return
	}
	c := &m.claims
	for _, r := range pm.records {
		c.decideBelow(r.offset) // claims of records that the read did not find are not refused; see Queue.ClaimRemoved
		if len(c.Jobs) == 0 {
			// No claim is left. The remaining records were not offered, so the Skip below must stop before them.
			end = r.offset
			break
		}
		g.queue.Offer(r.offset, r.key, now)
		if g.queue.Unoffered() <= r.offset { // the queue is full
			c.refuseRest()
			break
		}
		if r.offset < c.next() {
			// The record lies before the next claim, and only had to be offered.
			continue
		}
		// A record that was stored after the time in the claim cannot be the one that the worker got at this offset.
		if r.stored > c.Time || !g.queue.Claim(&m.worker, r.offset, r.key, &c.Jobs[0], now, &p.commands) {
			c.refuse()
		}
	}
	c.decideBelow(end)
	g.queue.Skip(end, &p.commands)
}

// answerClaimsLocked tells the worker which of its claims were refused, and resumes delivery.
func (g *group) answerClaimsLocked(m *Member) {
	g.roster.claiming = slices.DeleteFunc(g.roster.claiming, func(other *Member) bool { return other == m })
	m.Client.Claimed(&wire.Claimed{Ticket: m.rosterEntry.ticket, Generation: g.consumer.ID, Refused: m.claims.refused})
	m.claims = claims{}
	g.pumpLocked()
}
