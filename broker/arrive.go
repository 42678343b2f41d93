package broker

import (
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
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

// openArriving opens the replicas that move to this node.
func (n *Node) openArriving(state *cluster.State) {
	all := n.partitions.all()
	for _, st := range state.Living() {
		for i := range st.Partitions {
			if p := &st.Partitions[i]; slices.Contains(p.Joining, n.identity.Node) && all[partKey{st.ID, uint32(i)}] == nil && !n.partitions.busy(st.ID) {
				n.requests.Go(func() { n.startHere(st) })
				break
			}
		}
	}
}

// arrive lets clients read from a new replica once it has arrived. It returns whether it has to be called again soon.
func (n *Node) arrive(p *partition, at *cluster.Partition) (again bool) {
	if !p.joining.Load() {
		return false
	}
	a, now := &p.arrival, time.Now()
	if since := now.Sub(a.measured); since >= measureEvery {
		bytes := p.raft.Log().Bounds().Bytes
		if !a.measured.IsZero() {
			p.arriving.Store(uint64(float64(max(bytes-a.bytes, 0)) / since.Seconds()))
		}
		a.measured, a.bytes = now, bytes
	}
	switch {
	case !n.holds(at) || slices.Contains(at.Joining, n.identity.Node):
		a.since = time.Time{}
		return true
	case a.since.IsZero():
		a.since = now
	}
	if now.Sub(a.since) < arrivedFor {
		return true
	}
	p.arriving.Store(0)
	p.joining.Store(false)
	n.hooks.listener.arrived(p)
	return false
}

// arrived returns the partitions from which clients read. The caller must not change the map.
func (ps *partitions) arrived() map[partKey]*partition {
	all := ps.all()
	joining := func(_ partKey, p *partition) bool { return p.joining.Load() }
	for key, p := range all {
		if joining(key, p) {
			some := maps.Clone(all)
			maps.DeleteFunc(some, joining)
			return some
		}
	}
	return all
}

// reads reports whether clients read the partition here. p is this node's replica, or nil if it is not open.
func (n *Node) reads(at *cluster.Partition, p *partition) bool {
	return n.holds(at) && !slices.Contains(at.Joining, n.identity.Node) && (p == nil || !p.joining.Load())
}

// readsAll reports whether clients can read every partition of the stream here.
func (n *Node) readsAll(st *cluster.Stream) bool {
	all := n.partitions.all()
	for i := range st.Partitions {
		if !n.reads(&st.Partitions[i], all[partKey{st.ID, uint32(i)}]) {
			return false
		}
	}
	return true
}

// readNodes returns the nodes from which clients can read a partition. p is this node's replica, or nil.
func (n *Node) readNodes(at *cluster.Partition, p *partition) []uint64 {
	if len(at.Joining) == 0 && (p == nil || !p.joining.Load()) {
		return at.Nodes
	}
	return slices.DeleteFunc(slices.Clone(at.Nodes), func(id uint64) bool {
		return slices.Contains(at.Joining, id) || id == n.identity.Node && !n.reads(at, p)
	})
}

// subscribeAgain has a client that subscribes to the stream of a new replica subscribe again, because it read the partition from another node
// until now. Only the client knows where it stands there.
func (s *session) subscribeAgain(p *partition) {
	st := p.stream()
	for sub := range s.subscriptions {
		if _, reads := sub.cursors[partKey{st.ID, p.number}]; !reads && !sub.fixed && overlaps(st, sub.pattern) {
			s.finish(sub.corr)
			s.refuseRequest(sub.corr, &raft.NotLeaderError{Group: p.group})
		}
	}
}
