package broker

import (
	"cmp"
	"slices"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/logapi"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// logNode is the node as LogService sees it (logapi.Node).
type logNode struct{ n *Node }

func (l logNode) Address() string                                   { return l.n.address }
func (l logNode) DialAs(id auth.Identity) client.DialFunc           { return l.n.dialAs(id) }
func (l logNode) Sees(id *auth.Identity) func(*cluster.Stream) bool { return l.n.sees(id) }

// Memory implements quota.Node.
func (l logNode) Memory() *quota.Memory { return l.n.memory }

// Replicas implements logapi.Node.
func (l logNode) Replicas() logapi.Replicas {
	n := l.n
	state := n.catalog.State()
	out := logapi.Replicas{Node: n.identity.Node, Draining: n.draining.Load() || n.stalled.Load() || n.cutOff(), Nodes: n.nodes(state), State: state}
	slices.SortFunc(out.Nodes, func(a, b wire.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	for _, p := range n.partitions.all() {
		r := logapi.Replica{Stream: p.stream().ID, Partition: p.number}
		if p.raft.IsLeader() {
			_, term := p.raft.Leader()
			r.Epoch = uint64(term)
		}
		out.Partitions = append(out.Partitions, r)
	}
	slices.SortFunc(out.Partitions, func(a, b logapi.Replica) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Partition, b.Partition))
	})
	return out
}
