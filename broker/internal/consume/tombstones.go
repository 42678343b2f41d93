package consume

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// Compaction drops old tombstones whether consumers have read them or not. One member then gets OFFSET_RANGE, as it does
// after retention. The state stores nothing of this, so a new leader tells a consumer again if it is still behind them.

// tombstones is what this replica knows of the dropped tombstones of one consumer. Partition.mu guards it.
type tombstones struct {
	replica.TombstoneCheck
	untold *wire.Error // no member has confirmed it yet; nil: there is none
	told   *Member     // has got untold
}

// tombstonesLocked returns the entry of a consumer. It creates one if there is none.
func (a *Partition) tombstonesLocked(c *consumers.Consumer) *tombstones {
	if t := a.tombstones[c.ID]; t != nil {
		return t
	}
	if a.tombstones == nil {
		a.tombstones = make(map[uint64]*tombstones)
	}
	if n := len(a.tombstones); n&(n-1) == 0 { // whenever the size has doubled, forget the deleted consumers
		exists := make(map[uint64]bool)
		for other := range a.state.All() {
			exists[other.ID] = true
		}
		maps.DeleteFunc(a.tombstones, func(id uint64, _ *tombstones) bool { return !exists[id] })
	}
	a.tombstones[c.ID] = new(tombstones)
	return a.tombstones[c.ID]
}

// noteBeginnersLocked notes the consumers that have finished no record yet. Followers do that too, so a new leader
// knows that the tombstones which were dropped before do not concern them. It visits the consumers once after each drop.
func (a *Partition) noteBeginnersLocked() {
	if a.leads || a.part.Latest() == nil || a.part.Latest().DroppedSince(a.beginnersNoted) == 0 {
		return
	}
	a.beginnersNoted = a.consumers.Config().Clock()
	for c := range a.state.All() {
		if c.End() <= a.part.Start() {
			a.tombstonesLocked(c).Missed(a.part, c.End())
		}
	}
}

// notePlacedLocked notes a new consumer, or one after a seek. Earlier drops of tombstones do not concern it. The exception
// is a consumer that has already missed a tombstone before its seek.
func (a *Partition) notePlacedLocked(c, before *consumers.Consumer) {
	mayReplay := !a.leads && !a.part.DropsTombstones() // after a restart, the command can be older than any drop
	if a.part.Latest() == nil || mayReplay {
		return
	}
	check := replica.TombstoneCheck{Since: a.consumers.Config().Clock()}
	if before != nil {
		was := cmp.Or(a.tombstones[before.ID], new(tombstones))
		if was.untold != nil { // the next member gets the error again
			return
		}
		if before.End() > a.part.Start() && a.part.Latest().DroppedSince(was.Since) > before.End() {
			check = was.TombstoneCheck
		}
	}
	a.tombstonesLocked(c).TombstoneCheck = check
}

// MissedTombstones returns the error that the member must get before the records that it has read from an offset on, or
// nil. It does not block.
func (m *Member) MissedTombstones(from uint64) *wire.Error {
	a := m.of
	if a.part.Latest() == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if m.gone {
		return nil
	}
	t := m.group.missedTombstonesLocked(from)
	if t == nil {
		return nil
	}
	return t.tell(m)
}

// checkTombstones tells a worker of a queue if a read from an offset on has passed dropped tombstones.
func (g *group) checkTombstones(from uint64) {
	a := g.partition
	if a.part.Latest() == nil {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if !g.ended && g.missedTombstonesLocked(from) != nil {
		g.retellTombstonesLocked()
	}
}

// missedTombstonesLocked returns the entry of the consumer if it has a new error, and otherwise nil.
func (g *group) missedTombstonesLocked(from uint64) *tombstones {
	a := g.partition
	c := g.consumer
	t := a.tombstonesLocked(c)
	position := max(from, c.End()) // a queue also reads older records, to redeliver them
	end := t.Missed(a.part, position)
	if end == 0 {
		return nil
	}
	t.untold = a.part.TombstonesError(position, end)
	t.untold.Consumer = c.Name
	t.told = nil
	return t
}

// tell returns the error for a member. The caller sends it.
func (t *tombstones) tell(m *Member) *wire.Error {
	notice := t.untold
	t.told = m
	if !m.Notices { // it cannot confirm
		t.noted(m, notice.Value)
	}
	return notice
}

// noted takes a member's word that its application has the error with this Value. t may be nil.
func (t *tombstones) noted(m *Member, value uint64) {
	if t.awaits(m) && t.untold.Value == value {
		t.untold = nil
		t.told = nil
	}
}

// awaits reports whether a member has yet to confirm an error. t may be nil.
func (t *tombstones) awaits(m *Member) bool { return t != nil && t.told == m }

// retellTombstonesLocked sends the unconfirmed error to a member, unless the one that has got it is still there.
func (g *group) retellTombstonesLocked() {
	t := g.partition.tombstones[g.consumer.ID]
	unconfirmed := t != nil && t.untold != nil
	if unconfirmed && len(g.members) > 0 && !slices.Contains(g.members, t.told) {
		m := g.listenerLocked()
		m.Client.Warn(t.tell(m))
	}
}
