package consume

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Compaction drops old tombstones whether consumers have read them or not. If a consumer has missed one, one of its
// members gets OFFSET_RANGE, as it does after retention. None of this is replicated, so a new leader warns a consumer
// again if it is still below the dropped tombstones.

// tombstones is what this replica knows of the dropped tombstones that concern one consumer. Partition.mu guards it.
type tombstones struct {
	replica.TombstoneCheck
	unconfirmed *wire.Error // the warning that no member has confirmed yet, or nil
	warned      *Member     // the member that has got that warning
}

// tombstonesLocked returns the entry of a consumer. It creates one if there is none.
func (p *Partition) tombstonesLocked(c *consumers.Consumer) *tombstones {
	if t := p.tombstones[c.ID]; t != nil {
		return t
	}
	if p.tombstones == nil {
		p.tombstones = make(map[uint64]*tombstones)
	}
	if n := len(p.tombstones); n&(n-1) == 0 { // whenever the size has doubled, forget the deleted consumers
		exists := make(map[uint64]bool)
		for other := range p.state.All() {
			exists[other.ID] = true
		}
		maps.DeleteFunc(p.tombstones, func(id uint64, _ *tombstones) bool { return !exists[id] })
	}
	p.tombstones[c.ID] = new(tombstones)
	return p.tombstones[c.ID]
}

// noteUnstartedLocked records, at a follower, which consumers have processed no record yet. If it becomes the leader,
// it then knows that earlier drops of tombstones do not concern them. It visits the consumers once after each drop.
func (p *Partition) noteUnstartedLocked() {
	if p.leads || p.part.Latest() == nil || p.part.Latest().DroppedSince(p.unstartedNotedAt) == 0 {
		return
	}
	p.unstartedNotedAt = p.node.Config().Clock()
	for c := range p.state.All() {
		if c.End() <= p.part.Start() {
			p.tombstonesLocked(c).Missed(p.part, c.End()) // for a reader at the log start, this only notes the time
		}
	}
}

// notePlacedLocked records that a consumer is new or has just been moved by a seek, so that earlier drops of tombstones
// do not concern it. The exception is a consumer that had already missed a tombstone. before is the consumer before the
// seek, or nil.
func (p *Partition) notePlacedLocked(c, before *consumers.Consumer) {
	mayReplay := !p.leads && !p.part.DropsTombstones() // after a restart, the command can be older than any drop
	if p.part.Latest() == nil || mayReplay {
		return
	}
	check := replica.TombstoneCheck{Since: p.node.Config().Clock()}
	if before != nil {
		previous := cmp.Or(p.tombstones[before.ID], new(tombstones))
		if previous.unconfirmed != nil { // the next member gets the error again
			return
		}
		if before.End() > p.part.Start() && p.part.Latest().DroppedSince(previous.Since) > before.End() {
			check = previous.TombstoneCheck
		}
	}
	p.tombstonesLocked(c).TombstoneCheck = check
}

// MissedTombstones returns a warning if compaction has dropped tombstones that a read from this offset would have
// returned, and otherwise nil. The caller sends it to the member before the records. It does not block.
func (m *Member) MissedTombstones(from uint64) *wire.Error {
	p := m.partition
	if p.part.Latest() == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if m.gone {
		return nil
	}
	t := m.group.missedTombstonesLocked(from)
	if t == nil {
		return nil
	}
	return t.warningFor(m)
}

// checkTombstones warns a worker of a queue if a read from this offset has passed dropped tombstones.
func (g *group) checkTombstones(from uint64) {
	p := g.partition
	if p.part.Latest() == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !g.ended && g.missedTombstonesLocked(from) != nil {
		g.repeatTombstoneWarningLocked()
	}
}

// missedTombstonesLocked checks whether a read from this offset has passed dropped tombstones. If so, it returns the
// consumer's entry with a new warning, and otherwise nil.
func (g *group) missedTombstonesLocked(from uint64) *tombstones {
	p := g.partition
	c := g.consumer
	t := p.tombstonesLocked(c)
	position := max(from, c.End()) // a queue also reads older records, to redeliver them
	end := t.Missed(p.part, position)
	if end == 0 {
		return nil
	}
	t.unconfirmed = p.part.TombstonesError(position, end)
	t.unconfirmed.Consumer = c.Name
	t.warned = nil
	return t
}

// warningFor returns the warning, and records that m gets it. The caller sends it.
func (t *tombstones) warningFor(m *Member) *wire.Error {
	notice := t.unconfirmed
	t.warned = m
	if !m.Notices { // it cannot confirm
		t.confirm(m, notice.Value)
	}
	return notice
}

// confirm handles a member's confirmation that its application has got the warning with this Value. t may be nil.
func (t *tombstones) confirm(m *Member, value uint64) {
	if t.awaits(m) && t.unconfirmed.Value == value {
		t.unconfirmed = nil
		t.warned = nil
	}
}

// awaits reports whether a member has yet to confirm an error. t may be nil.
func (t *tombstones) awaits(m *Member) bool { return t != nil && t.warned == m }

// repeatTombstoneWarningLocked sends the unconfirmed warning to a member, unless the one that has got it is still
// connected.
func (g *group) repeatTombstoneWarningLocked() {
	t := g.partition.tombstones[g.consumer.ID]
	unconfirmed := t != nil && t.unconfirmed != nil
	if unconfirmed && len(g.members) > 0 && !slices.Contains(g.members, t.warned) {
		m := g.memberToWarnLocked()
		m.Client.Warn(t.warningFor(m))
	}
}
