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
func (p *Partition) Expire(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetCommitsLocked(now)
	if !p.leads || p.part.Stream().RefusesConsumers() != nil {
		p.unused = nil
		return
	}
	// The map is built again each time, so a consumer that is in use drops out and its time starts over.
	unused := make(map[uint64]time.Time)
	for c := range p.state.All() {
		if g := p.groups[c.Name]; g != nil && c.Floor < uint64(p.part.Raft.LogStart()) {
			// Store how far the filters have skipped. Without that, those records would count as lost once deleted.
			g.noteSkippedLocked()
		}
		inUse := p.groups[c.Name] != nil || p.natsStatus[c.Name] != nil || c.PausedUntil > now.UnixMilli()
		if c.Config.Expire == 0 || inUse || p.inCatalogLocked(c) {
			continue
		}
		since, known := p.unused[c.ID]
		if !known {
			since = now
			if c.Note != "" { // a NATS consumer gets extra time
				since = now.Add(natsGracePeriod)
			}
		}
		unused[c.ID] = since
		if now.Sub(since) >= c.Config.Expire {
			p.commands.Remove(c.ID)
		}
	}
	p.unused = unused
	p.flushLocked()
}
