package replica

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
)

// arrival tracks a new replica while it copies the partition from the leader. The replica has "arrived" when the
// catalog stops listing it as joining. Until then, clients read from other replicas.
type arrival struct {
	since time.Time // when the catalog said that the replica has arrived; zero: not yet

	// The last sample of the copy rate: when it was taken, and the size of the log at that time.
	measured time.Time
	bytes    int64
}

const (
	// arrivalDelay is the time from a replica's arrival until clients may read from it. By then all nodes know of the
	// arrival, and give clients the same answer.
	arrivalDelay = time.Second
	// measureEvery is how often the speed of a new replica is measured.
	measureEvery = time.Second
)

// Arrive measures the copy rate of a new replica, and opens it to readers once it has arrived. at is the catalog's
// entry for the partition. It returns true if the caller must call it again soon.
func (rs *Replicas) Arrive(p *Partition, at *catalog.Partition) (again bool) {
	if !p.Joining.Load() {
		return false
	}
	a := &p.arrival
	now := time.Now()
	if since := now.Sub(a.measured); since >= measureEvery {
		bytes := p.Raft.Log().Bounds().Bytes
		if !a.measured.IsZero() {
			p.copyRate.Store(uint64(float64(max(bytes-a.bytes, 0)) / since.Seconds()))
		}
		a.measured = now
		a.bytes = bytes
	}
	switch {
	case !rs.Holds(at) || slices.Contains(at.Joining, rs.Identity.Node):
		a.since = time.Time{}
		return true
	case a.since.IsZero():
		a.since = now
	}
	if now.Sub(a.since) < arrivalDelay {
		return true
	}
	p.copyRate.Store(0)
	p.Joining.Store(false)
	rs.Hooks.Listener.Arrived(p)
	return false
}
