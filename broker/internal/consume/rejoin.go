package consume

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/consumers"
)

// After an election, the members of a consumer group join the new leader one after the other. If the first one got the
// partition, it would have to return it a moment later, and an application that commits in batches may keep it until
// its session timeout. So the partition stays reserved for its last owner (the holder) until the others have had time
// to join.

const (
	// rejoinTime is how long after the first member the others may join.
	rejoinTime = time.Second
	// rejoinWithin is how long after an election members are expected to join again.
	rejoinWithin = DefaultSession
)

// earlierHolders are the members that had the partition when this node began to lead it.
type earlierHolders struct {
	since  time.Time
	names  map[uint64]string // by the ID of the consumer; only until its first member joins
	lastID uint64            // consumers with a higher ID have not had another leader
}

// holdersOf returns the holders in the replicated state. A node calls it when it begins to lead.
func holdersOf(state *consumers.State) earlierHolders {
	h := earlierHolders{since: time.Now(), names: make(map[uint64]string)}
	for _, c := range state.Consumers() {
		h.lastID = max(h.lastID, c.ID)
		if name := c.Holder(); name != "" {
			h.names[c.ID] = name
		}
	}
	return h
}

// awaitHolderLocked reserves the partition for its earlier holder, if the first member has just joined a new leader.
func (g *group) awaitHolderLocked() {
	earlier := &g.partition.election
	name := earlier.names[g.consumer.ID]
	delete(earlier.names, g.consumer.ID)
	if name == "" || time.Since(earlier.since) > rejoinWithin {
		return
	}
	g.reserveLocked(name, rejoinTime)
}

// nextOwnerLocked returns the member that should have the partition; nil if it is reserved for one that has not joined.
func (g *group) nextOwnerLocked() *Member {
	if g.reservedFor == "" {
		return g.partition.node.owners.of(g)
	}
	if i := slices.IndexFunc(g.members, func(m *Member) bool { return m.Name == g.reservedFor }); i >= 0 {
		return g.members[i]
	}
	return nil
}
