package consume

import (
	"time"
)

// WatchProgress finds stalled members of consumer groups: those that own a partition, have got records, and commit
// none. Such an application may hang while its connection stays alive. Nobody else reads the partition then, so an
// operator has to know. WatchProgress also makes queues drop the delayed jobs and failed jobs whose records
// are gone.
func (cs *Consumers) WatchProgress(now time.Time) {
	var first time.Time
	for _, p := range cs.replicas.Partitions.All() {
		first = earlier(first, Of(p).watchProgress(now))
	}
	cs.stalledSince.Store(&first)
}

// watchProgress updates group.stalledSince, and returns the earliest such time in the partition. It returns zero if all
// owners make progress.
func (p *Partition) watchProgress(now time.Time) (first time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pruneSoonLocked(now)
	for _, g := range p.groups {
		g.recheckLocked(now)
		reading := g.owner != nil && !g.granting && !g.owner.Paused.Load()
		switch {
		case !reading || g.owner.Sent.Load() <= g.processedBelowLocked():
			g.stalledSince = time.Time{}
		case g.stalledSince.IsZero():
			g.stalledSince = now
		}
		first = earlier(first, g.stalledSince)
	}
	return first
}

// StalledFor returns for how long the longest-stalled owner of a partition has committed nothing, or 0.
func (cs *Consumers) StalledFor() time.Duration {
	if since := cs.stalledSince.Load(); since != nil && !since.IsZero() {
		return max(0, time.Since(*since))
	}
	return 0
}

// earlier returns the earlier of two times. A zero time counts as none.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() {
		return b
	}
	if b.IsZero() || a.Before(b) {
		return a
	}
	return b
}
