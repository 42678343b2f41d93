package replica

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/raft"
)

// TransferTime bounds the transfer of one leadership.
const TransferTime = 5 * time.Second

// firstElection is the term of the first leader of a new partition.
const firstElection = 2

// Leadership is what this node knows about which node leads a partition, and which should.
//
// The catalog prefers one node for each partition. That node asks for the leadership once after its start, after it was
// drained, and after the catalog began to prefer it. It also asks if it has lost the leadership without handing it
// over, for example because it was cut off. If an operator has transferred the leadership, that stays until a
// rebalance. During a rebalance, the node asks without a wait.
type Leadership struct {
	HandingOver atomic.Bool // this node hands the leadership over
	Lost        atomic.Bool // the leadership was lost, and not handed over
	Changes     atomic.Bool // a goroutine asks for the leadership, or hands it over

	// Only KeepMembers uses these.
	Preferred uint64    // the node that the catalog preferred at the last check; 0 before the first check
	Wanted    bool      // this node asks for the leadership
	Next      time.Time // when it may ask
}

// leadershipChanged is called when this node begins to lead a partition, and when it stops. It must not block.
func (rs *Replicas) leadershipChanged(p *Partition, leading bool) {
	rs.Metrics.Leadership(leading)
	if !leading && !p.Lead.HandingOver.Swap(false) {
		p.Lead.Lost.Store(true)
	}
	rs.Hooks.OnLead()
	rs.Hooks.OnChange()
}

// LedTerm returns the term in which this replica leads; 0 if it does not lead.
func (p *Partition) LedTerm() uint64 {
	if !p.Leads() {
		return 0
	}
	_, term := p.Raft.Leader()
	return uint64(term)
}

// avoided is a node that LeaderOf does not return until the given time.
type avoided struct {
	address string
	until   time.Time
}

// Avoid makes LeaderOf return other nodes than the one at address for two seconds. That node's disk hangs, so it may
// not know the leaders.
func (rs *Replicas) Avoid(address string) {
	rs.avoided.Store(&avoided{address: address, until: time.Now().Add(2 * time.Second)})
}

// LeaderOf reports whether this node leads the first partition of a stream. If not, it returns the address of the
// leader, or of a node that knows the leader; empty if there is none at present.
func (rs *Replicas) LeaderOf(stream uint64) (address string, here bool) {
	if !rs.Clustered {
		return "", true
	}
	var candidates []raft.ServerID // best first
	if p, err := rs.Find(stream, 0); err == nil {
		if p.Leads() {
			return "", true
		}
		leader, _ := p.Raft.Leader()
		candidates = append(candidates, leader) // if it is down, the request waits for the next leader
	} else if elsewhere, ok := errors.AsType[*raft.NotLeaderError](err); ok && elsewhere.Leader != "" {
		candidates = append(candidates, elsewhere.Leader)
		state := rs.Catalog.State()
		if st := state.Streams[stream]; st != nil {
			for _, id := range st.Partitions[0].Nodes {
				if m := state.Nodes[id]; m != nil && id != rs.Identity.Node {
					candidates = append(candidates, m.Server())
				}
			}
		}
	} else if p := rs.Partitions.Get(Key{stream, 0}); ok && p != nil && p.Joining.Load() {
		// The leader has not added it yet.
		candidates = append(candidates, rs.reachable(p.placed()))
	}
	if a := rs.avoided.Load(); a != nil && time.Now().Before(a.until) {
		candidates = slices.DeleteFunc(candidates, func(s raft.ServerID) bool { return rs.AddressOf(s) == a.address })
	}
	if up := rs.peers.FirstUp(candidates); up != rs.Self { // otherwise this node is elected, and does not serve yet
		return rs.AddressOf(up), false
	}
	return "", false
}

// IsStarting reports whether an error of Find means that the replica is about to serve.
func IsStarting(err error) bool {
	elsewhere, ok := errors.AsType[*raft.NotLeaderError](err)
	return ok && elsewhere.Leader == ""
}
