package replica

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
)

// arrival is a new replica of a partition that gets its data from the leader. Clients read from other replicas until it has arrived.
type arrival struct {
	since time.Time // when the catalog said that the replica has arrived; zero: not yet

	// How fast the replica gets data:
	measured time.Time
	bytes    int64
}

const (
	// arrivedFor is how long a replica has arrived before clients read from it. By then all nodes know of it, and tell clients the same.
	arrivedFor = time.Second
	// measureEvery is how often the speed of a new replica is measured.
	measureEvery = time.Second
)

// Arrive lets clients read from a new replica once it has arrived. It returns whether it has to be called again soon.
func (rs *Replicas) Arrive(p *Partition, at *catalog.Partition) (again bool) {
	if !p.Joining.Load() {
		return false
	}
	a := &p.arrival
	now := time.Now()
	if since := now.Sub(a.measured); since >= measureEvery {
		bytes := p.Raft.Log().Bounds().Bytes
		if !a.measured.IsZero() {
			p.arriving.Store(uint64(float64(max(bytes-a.bytes, 0)) / since.Seconds()))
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
	if now.Sub(a.since) < arrivedFor {
		return true
	}
	p.arriving.Store(0)
	p.Joining.Store(false)
	rs.Hooks.Listener.Arrived(p)
	return false
}
