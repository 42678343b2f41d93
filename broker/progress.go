package broker

import "time"

// watchProgress notes since when the owners of partitions have not finished any of the records that they have. Such a program may hang while
// its connection lives. Then nobody else reads the partition, so an operator has to know.
func (n *Node) watchProgress(now time.Time) {
	var first time.Time
	for _, p := range n.partitions.all() {
		if since := consumersOf(p).watchProgress(now); !since.IsZero() && (first.IsZero() || since.Before(first)) {
			first = since
		}
	}
	n.idleSince.Store(&first)
}

// watchProgress returns since when the owner has not finished anything that has waited for longest; zero: all make progress.
func (a *attendance) watchProgress(now time.Time) (first time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, g := range a.groups {
		switch {
		case g.owner == nil || g.granting || g.owner.sent.Load() <= g.finishedLocked():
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

// stalledFor is how long the slowest owner of a partition has not finished anything.
func (n *Node) stalledFor() time.Duration {
	if since := n.idleSince.Load(); since != nil && !since.IsZero() {
		return max(0, time.Since(*since))
	}
	return 0
}
