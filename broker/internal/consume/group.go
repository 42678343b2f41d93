package consume

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
)

// group is the leader's in-memory state of a consumer that has members in one partition. It serves both kinds of
// consumer: consumer groups and queues. Partition.mu guards it.
type group struct {
	partition *Partition
	consumer  *consumers.Consumer
	filters   []string // all members may read them
	members   []*Member
	warned    *Member // the member that was last warned of lost records, or nil
	ended     bool
	timer     *time.Timer // ends a reservation, or calls pumpLocked when a queue has to do something by itself

	paused     bool
	pauseTimer *time.Timer

	// A consumer group:
	owner        *Member   // the member that reads the partition, or nil
	reservedFor  string    // only the member with this name may get the partition; "": any
	recalled     bool      // the owner has been asked to return the partition
	granting     bool      // the owner has not been told yet that it owns the partition
	grants       uint64    // how often the partition has got an owner
	committed    uint64    // the offset that the owner has committed; it may not be replicated yet
	stalledSince time.Time // since when the owner has had records and committed none; zero: it makes progress

	// A queue:
	queue         *consumers.Queue
	pumping       bool // a goroutine runs pump
	pumpAgain     bool // the pump has to look for work again
	caughtUp      bool // the pump has ended, and waits for later records
	deadLettering bool // a goroutine publishes dead letters

	rechecked recheck // when the queue last read its delayed records again
	roster    roster  // the workers that may hold records
}

// groupLocked returns the group of a consumer. It makes one if no member was connected.
func (p *Partition) groupLocked(c *consumers.Consumer) *group {
	if g := p.groups[c.Name]; g != nil {
		return g
	}
	if p.groups == nil {
		p.groups = make(map[string]*group)
	}
	g := &group{partition: p, consumer: c, filters: c.Config.Filters, committed: c.Floor}
	p.groups[c.Name] = g
	g.followPauseLocked()
	return g
}

// ActiveConsumers returns how many consumers have members here, or dead letters that are being published.
func (p *Partition) ActiveConsumers() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.groups)
}

// afterLocked schedules do for when all commands so far are applied to the state. do runs with Partition.mu held, and
// not at all if the group has ended by then.
func (g *group) afterLocked(do func()) {
	p := g.partition
	p.afterFlush = append(p.afterFlush, func() {
		if !g.ended {
			do()
		}
	})
	p.flushLocked()
}

// checkFiltersLocked applies a change of the consumer's filters. The members stay if filters were only added, and every
// member may read them. Otherwise it ends the members, which then join again or are refused.
func (g *group) checkFiltersLocked() {
	filters := g.consumer.Config.Filters
	if g.ended || slices.Equal(g.filters, filters) {
		return
	}
	denied := func(m *Member) bool { return !m.MayRead(filters) }
	if g.consumer.Definition == 0 || !definitions.Subset(g.filters, filters) || slices.ContainsFunc(g.members, denied) {
		g.endLocked(errFilterChanged(g.consumer.Name))
		return
	}
	if g.queue != nil {
		// Mark the records that the old filters have skipped as done. Under the new filters they could count as lag.
		g.queue.NoteSkipped(&g.partition.commands)
		g.pumpLocked()
	}
	g.filters = filters
	if g.owner != nil && !g.granting && !g.recalled {
		// The owner reads with the old filters. A recall makes it start again with the new ones.
		g.recalled = true
		g.owner.Client.Recall()
	}
}

// endLocked ends all members of the group with err.
func (g *group) endLocked(err error) {
	g.partition.takeover = time.Now()
	members := g.members
	g.members = nil
	g.owner = nil
	for _, m := range members {
		m.gone = true
		m.Client.Evict(err)
	}
	g.closeLocked()
}

// closeUnusedLocked forgets the group if it has no members left, and no dead letters to publish.
func (g *group) closeUnusedLocked() {
	if len(g.members) == 0 && !g.deadLettering && !g.ended {
		g.closeLocked()
	}
}

// closeLocked forgets the group, which has no members left.
func (g *group) closeLocked() {
	g.ended = true
	g.partition.node.lastUses.note(g.consumer, time.Now())
	g.setCaughtUp(false)
	if g.timer != nil {
		g.timer.Stop()
	}
	if g.partition.groups[g.consumer.Name] == g {
		// Only this group is forgotten: a newer one may have the name by now.
		delete(g.partition.groups, g.consumer.Name)
	}
}

// setCaughtUp sets g.caughtUp, and updates the partition's count of such queues.
func (g *group) setCaughtUp(caughtUp bool) {
	if g.caughtUp == caughtUp {
		return
	}
	g.caughtUp = caughtUp
	if caughtUp {
		g.partition.caughtUp.Add(1)
	} else {
		g.partition.caughtUp.Add(-1)
	}
}
