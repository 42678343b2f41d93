package consume

import (
	"time"
)

// WatchProgress notes since when the owners of partitions have not finished any of the records that they have. Such a program may hang while
// its connection lives. Then nobody else reads the partition, so an operator has to know. It also has queues forget delayed records that
// are gone.
func (cs *Consumers) WatchProgress(now time.Time) {
	var first time.Time
	for _, p := range cs.replicas.Partitions.All() {
		if since := Of(p).watchProgress(now); !since.IsZero() && (first.IsZero() || since.Before(first)) {
			first = since
		}
	}
	cs.idleSince.Store(&first)
}

// watchProgress returns since when the owner has not finished anything that has waited for longest; zero: all make progress.
func (a *Partition) watchProgress(now time.Time) (first time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, g := range a.groups {
		g.recheckLocked(now)
		switch {
		case g.owner == nil || g.granting || g.owner.Paused.Load() || g.owner.Sent.Load() <= g.finishedLocked():
			g.stalled = time.Time{}
		case g.stalled.IsZero():
			g.stalled = now
		}
		if !g.stalled.IsZero() && (first.IsZero() || g.stalled.Before(first)) {
			first = g.stalled
		}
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
