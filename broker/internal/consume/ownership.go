package consume

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// joinPositionsLocked adds a member to a consumer with positions. It returns whether the client must forget how far it had read.
//
// A member that joins again may continue after the last record that its program got, but only if no other member has had the partition since.
// That one may have repeated older records, and then the later ones have to follow once more.
func (g *group) joinPositionsLocked(m *Member) (lost bool) {
	g.awaitHolderLocked()
	g.balanceLocked()
	a := g.partition
	if !m.Notices {
		return false
	}
	held := g.consumer.Holder() == m.Name
	if held && g.paused && g.owner == nil { // it may have a batch to commit; the recall follows at once
		g.grantLocked(m)
	}
	if held && g.owner == m {
		m.had = uint64(a.part.Raft.HighWatermark())
		return false
	}
	return true
}

// grantLocked gives the partition to a member. The member begins when all replicas would name it as the holder, and when the commits of the
// earlier owner have arrived.
func (g *group) grantLocked(m *Member) {
	g.owner = m
	g.recalled = false
	g.granting = true
	g.stalled = time.Time{}
	g.grants++
	grant := g.grants
	g.partition.commands.Grant(g.consumer.ID, m.Name)
	g.afterLocked(func() {
		if g.grants != grant || g.owner != m {
			return
		}
		at := g.finishedLocked()
		g.position = at
		g.granting = false
		g.told = nil
		g.retellLocked()
		m.Client.Grant(at)
		g.balanceLocked()
	})
}

// finishedLocked returns the offset below which the consumer needs no record.
func (g *group) finishedLocked() uint64 { return max(g.position, g.consumer.Floor) }

// balanceLocked gives the partition to the member that should have it. If another one has it, that one has to return it first.
func (g *group) balanceLocked() {
	if len(g.members) == 0 || g.ended {
		return
	}
	best := g.nextOwnerLocked()
	mustReturn := g.owner != best || g.paused
	switch {
	case best == nil, g.paused && g.owner == nil:
	case g.owner == nil:
		g.grantLocked(best)
	case mustReturn && !g.recalled && !g.granting:
		g.recalled = true
		g.owner.Client.Recall()
	}
}

// Balance looks whether the partition should move.
func (m *Member) Balance() {
	a := m.of
	a.mu.Lock()
	defer a.mu.Unlock()
	if !m.gone && m.group.queue == nil {
		m.group.balanceLocked()
	}
}

// commitLocked notes that the member has finished with all records below to.
func (g *group) commitLocked(m *Member, to uint64) bool {
	if g.owner != m || to < g.position || to > max(m.Sent.Load(), m.had) {
		return false
	}
	if to > g.position {
		g.position = to
		g.stalled = time.Time{}
		g.partition.commands.Done(g.consumer.ID, consumers.Range{Start: 0, End: to})
	}
	return true
}

// owners remembers who owns the partitions of consumers with several members: the partitions of one stream ask one after the other.
type owners struct {
	mu    sync.Mutex
	known map[string]*owned // by the name of the consumer
}

// owned is who owns the partitions of one consumer.
type owned struct {
	basis ownersBasis
	by    map[replica.Key]string // the member's name
}

// ownersBasis is all that decides the owners.
type ownersBasis struct {
	streams uint64 // catalog.State.MapVersion
	members string
	filters string
}

// mostOwned bounds the consumers that owners remembers.
const mostOwned = 1024

// of returns the member that should own the partition of the group.
func (o *owners) of(g *group) *Member {
	if len(g.members) == 1 {
		return g.members[0]
	}
	names := make([]string, len(g.members))
	for i, m := range g.members {
		names[i] = m.Name
	}
	slices.Sort(names)
	a := g.partition
	state := a.consumers.Catalog.State()
	basis := ownersBasis{state.MapVersion, strings.Join(names, "\x00"), strings.Join(g.consumer.Config.Filters, "\n")}
	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.known[g.consumer.Name]
	if k == nil || k.basis != basis {
		k = &owned{basis, make(map[replica.Key]string)}
		var parts []wire.PartitionRef
		for _, st := range state.Living() {
			if slices.ContainsFunc(g.consumer.Config.Filters, func(f string) bool { return env.Overlaps(st, f) }) {
				for i := range st.Partitions {
					parts = append(parts, wire.PartitionRef{Stream: st.ID, Partition: uint32(i)})
				}
			}
		}
		for i, owner := range consumers.Owners(names, parts) {
			k.by[replica.Key{Stream: parts[i].Stream, Number: parts[i].Partition}] = names[owner]
		}
		if o.known == nil || len(o.known) >= mostOwned {
			o.known = make(map[string]*owned)
		}
		o.known[g.consumer.Name] = k
	}
	name := k.by[replica.Key{Stream: a.part.Stream().ID, Number: a.part.Number}]
	for _, m := range g.members {
		if m.Name == name {
			return m
		}
	}
	return g.members[0] // this node does not know of a change of the stream yet
}
