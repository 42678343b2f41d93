package consume

import (
	"time"

	"github.com/tidewire/tidewire/internal/consumers"
)

// joinConsumerGroupLocked adds a member to a consumer group. It returns whether the client must forget how far it had
// read.
//
// A member that joins again may continue after the last record that its application got, but only if no other member
// has owned the partition since. Another owner may have processed older records again, and then the later records must
// be delivered again too, to keep their order.
func (g *group) joinConsumerGroupLocked(m *Member) (positionLost bool) {
	g.awaitHolderLocked()
	g.balanceLocked()
	p := g.partition
	if !m.Notices { // this client does not understand the result
		return false
	}
	wasOwner := g.consumer.Holder() == m.Name
	if wasOwner && g.paused && g.owner == nil { // it may have a batch to commit; the recall follows at once
		g.grantLocked(m)
	}
	if wasOwner && g.owner == m {
		// This leader does not know what the member got before, so it accepts commits up to the high watermark.
		m.mayHaveBelow = uint64(p.part.Raft.HighWatermark())
		return false
	}
	return true
}

// grantLocked gives the partition to a member. It tells the member only after the grant is replicated, and the commits
// of the earlier owner are applied.
func (g *group) grantLocked(m *Member) {
	g.owner = m
	g.recalled = false
	g.granting = true
	g.stalledSince = time.Time{}
	g.grants++
	grant := g.grants
	g.partition.commands.Grant(g.consumer.ID, m.Name)
	g.afterLocked(func() {
		if g.grants != grant || g.owner != m { // the partition has been taken away meanwhile
			return
		}
		at := g.processedBelowLocked()
		g.committed = at
		g.granting = false
		g.warned = nil
		g.repeatWarningsLocked()
		m.Client.Grant(at)
		g.balanceLocked()
	})
}

// processedBelowLocked returns the offset below which the consumer needs no record.
func (g *group) processedBelowLocked() uint64 { return max(g.committed, g.consumer.Floor) }

// balanceLocked gives the partition to the member that should own it. If another member owns it, balanceLocked recalls
// it from that member first.
func (g *group) balanceLocked() {
	if len(g.members) == 0 || g.ended {
		return
	}
	best := g.nextOwnerLocked()
	mustReturn := g.owner != best || g.paused
	switch {
	case best == nil, g.paused && g.owner == nil: // nobody may get the partition now
	case g.owner == nil:
		g.grantLocked(best)
	case mustReturn && !g.recalled && !g.granting:
		// A member that has not been told of its grant cannot return the partition. grantLocked calls balanceLocked
		// again once it has told the member.
		g.recalled = true
		g.owner.Client.Recall()
	}
}

// Balance checks whether the partition should move to another member, and starts the move.
func (m *Member) Balance() {
	p := m.partition
	p.mu.Lock()
	defer p.mu.Unlock()
	if !m.gone && m.group.queue == nil {
		m.group.balanceLocked()
	}
}

// commitLocked commits the offset to for the member. It returns false if the member does not own the partition, or if
// the offset is below the committed one or beyond what the member has got.
func (g *group) commitLocked(m *Member, to uint64) bool {
	if g.owner != m || to < g.committed || to > max(m.Sent.Load(), m.mayHaveBelow) {
		return false
	}
	if to > g.committed {
		g.committed = to
		g.stalledSince = time.Time{}
		g.partition.commands.Done(g.consumer.ID, consumers.Range{Start: 0, End: to})
	}
	return true
}
