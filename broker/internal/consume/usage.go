package consume

import (
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/consumers"
)

// lastUses remembers when consumers with an expiry last had a member at this node, also in partitions that are gone.
type lastUses struct {
	mu sync.Mutex // taken after Partition.mu
	at map[namedID]time.Time
}

// namedID identifies a consumer of the catalog.
type namedID struct {
	name string
	id   uint64 // in the catalog
}

// note records a use of the consumer, if it is in the catalog and can expire.
func (u *lastUses) note(c *consumers.Consumer, at time.Time) {
	if c.Definition == 0 || c.Config.Expire == 0 {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.at == nil {
		u.at = make(map[namedID]time.Time)
	}
	key := namedID{name: c.Name, id: c.Definition}
	if at.After(u.at[key]) {
		u.at[key] = at
	}
}

// Idle returns how long ago each consumer with an expiry may last have had a member at this node, by its ID in the
// catalog. That is 0 if it has one now. Idle leaves out those that never had one.
func (cs *Consumers) Idle() map[uint64]time.Duration {
	idle := make(map[uint64]time.Duration)
	for p := range cs.Led {
		p.mu.Lock()
		for c := range p.state.All() {
			if p.groups[c.Name] != nil && c.Config.Expire != 0 {
				idle[c.Definition] = 0
			} else if c.ID <= p.election.lastID { // it may have had a member at the previous leader
				cs.lastUses.note(c, p.election.since)
			}
		}
		p.mu.Unlock()
	}
	table := cs.Catalog.State().Consumers
	cs.lastUses.mu.Lock()
	defer cs.lastUses.mu.Unlock()
	for key, at := range cs.lastUses.at {
		if table.Deleted(key.name, key.id) {
			delete(cs.lastUses.at, key)
		} else if _, inUse := idle[key.id]; !inUse {
			idle[key.id] = max(time.Since(at), 1) // not 0, which means in use
		}
	}
	return idle
}
