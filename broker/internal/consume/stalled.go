package consume

import (
	"time"
)

// WatchProgress notes since when the owners of partitions have not finished any of the records that they have. Such an
// application may hang while its connection lives. Then nobody else reads the partition, so an operator has to know. It
// also has queues forget delayed records that are gone.
func (cs *Consumers) WatchProgress(now time.Time) {
	var first time.Time
	for _, p := range cs.replicas.Partitions.All() {
		first = earlier(first, Of(p).watchProgress(now))
	}
	cs.idleSince.Store(&first)
}

// watchProgress returns since when the owner has not finished anything that has waited for longest; zero: all make progress.
func (a *Partition) watchProgress(now time.Time) (first time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, g := range a.groups {
		g.recheckLocked(now)
		reading := g.owner != nil && !g.granting && !g.owner.Paused.Load()
		switch {
		case !reading || g.owner.Sent.Load() <= g.finishedLocked():
			g.stalled = time.Time{}
		case g.stalled.IsZero():
			g.stalled = now
		}
		first = earlier(first, g.stalled)
	}
	return first
}

// StalledFor is how long the slowest owner of a partition has not finished anything.
func (cs *Consumers) StalledFor() time.Duration {
	if since := cs.idleSince.Load(); since != nil && !since.IsZero() {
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
