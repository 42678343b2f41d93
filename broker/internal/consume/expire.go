package consume

import "time"

// ExpireConsumers removes the local consumers (those that the catalog does not have) that had no member for their
// Config.Expire. An election restarts that time.
func (cs *Consumers) ExpireConsumers(now time.Time) {
	for _, p := range cs.replicas.Partitions.All() {
		Of(p).Expire(now)
	}
}

// Expire removes the expired local consumers of this partition, and records since when the others are unused.
func (a *Partition) Expire(now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.forgetCommitsLocked(now)
	if !a.leads || a.part.Stream().RefusesConsumers() != nil {
		a.unused = nil
		return
	}
	unused := make(map[uint64]time.Time)
	for c := range a.state.All() {
		if g := a.groups[c.Name]; g != nil && c.Floor < uint64(a.part.Raft.LogStart()) {
			g.noteSkippedLocked() // or the deleted records that its filters left out would count as lost
		}
		inUse := a.groups[c.Name] != nil || a.natsStatus[c.Name] != nil || c.PausedUntil > now.UnixMilli()
		if c.Config.Expire == 0 || inUse || a.inCatalogLocked(c) {
			continue
		}
		since, known := a.unused[c.ID]
		if !known {
			since = now
			if c.Note != "" { // a NATS consumer gets extra time
				since = now.Add(natsGracePeriod)
			}
		}
		unused[c.ID] = since
		if now.Sub(since) >= c.Config.Expire {
			a.commands.Remove(c.ID)
		}
	}
	a.unused = unused
	a.flushLocked()
}
