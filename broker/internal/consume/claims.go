package consume

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// claims is what a worker has brought from an earlier leader. The pump compares it with the log, so a claim reaches
// only records that the queue wants, and the queue learns their keys.
type claims struct {
	wire.Claims        // Jobs has those that are still open
	checked     uint64 // all claims below this offset are decided
	refused     []wire.OffsetRange
	decided     bool // the answer waits until the acks are stored
}

// pass closes the claims below an offset.
func (c *claims) pass(offset uint64) {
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

func (c *claims) refuseRest() {
	for len(c.Jobs) > 0 {
		c.refuse()
	}
}

// nextClaimLocked returns a worker with open claims, and where to read for them. It returns nil if there is none.
func (g *group) nextClaimLocked() (_ *Member, from uint64) {
	part := g.partition.part
	for _, m := range g.roster.claiming {
		c := &m.claims
		if c.pass(max(g.consumer.Floor, part.Start())); len(c.Jobs) > 0 {
			from = min(c.next(), g.queue.Unoffered())
			noRoom := from < c.next() && g.queue.Full()
			if c.next() < part.High() && !noRoom {
				return m, from
			}
			c.refuseRest()
		}
		if !c.decided {
			c.decided = true
			g.afterLocked(func() { g.answerClaimsLocked(m) })
		}
	}
	return nil, 0
}

// checkClaims decides the claims of p.claimant for the records that look has found below end.
func (p *pump) checkClaims(g *group, end uint64) {
	a, m, now := g.partition, p.claimant, nowMs()
	a.mu.Lock()
	defer a.mu.Unlock()
	if g.ended || m.gone {
		return
	}
	c := &m.claims
	for _, r := range p.records {
		if c.pass(r.offset); len(c.Jobs) == 0 {
			end = r.offset
			break
		}
		if g.queue.Offer(r.offset, r.key, now); g.queue.Unoffered() <= r.offset { // the queue is full
			c.refuseRest()
			break
		}
		if r.offset < c.next() {
			continue
		}
		if r.stored > c.Time || !g.queue.Claim(&m.worker, r.offset, r.key, &c.Jobs[0], now, &a.commands) {
			c.refuse()
		}
	}
	c.pass(end)
	g.queue.Skip(end, &a.commands)
}

func (g *group) answerClaimsLocked(m *Member) {
	g.roster.claiming = slices.DeleteFunc(g.roster.claiming, func(other *Member) bool { return other == m })
	m.Client.Claimed(&wire.Claimed{Ticket: m.listing.ticket, Generation: g.consumer.ID, Refused: m.claims.refused})
	m.claims = claims{}
	g.pumpLocked()
}
