package gateway

import (
	"cmp"
	"net"
	"slices"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/memory"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// LogNode returns the node as LogService sees it.
func (gw *Gateways) LogNode() logapi.Node { return logNode{gw} }

// logNode is the node as LogService sees it (logapi.Node).
type logNode struct{ gateways *Gateways }

func (l logNode) Address() string { return l.gateways.Address }

func (l logNode) DialAs(id auth.Identity) client.DialFunc { return l.gateways.dialAs(id) }

func (l logNode) Sees(id *auth.Identity) func(*cluster.Stream) bool { return l.gateways.guard.Sees(id) }

// Outside reports whether a connection with this local address is that of an outside client.
func (l logNode) Outside(local net.Addr) bool { return l.gateways.SideOf(local) == env.Outside }

// Memory implements memory.Node.
func (l logNode) Memory() *memory.Memory { return l.gateways.Memory }

// Replicas implements logapi.Node.
func (l logNode) Replicas() logapi.Replicas {
	gw := l.gateways
	state := gw.Catalog.State()
	out := logapi.Replicas{Node: gw.Identity.Node, Draining: gw.Draining.Load() || gw.CutOff(), State: state,
		Cluster: gw.Identity.ClusterHex, Nodes: gw.Nodes(env.Inside, state), External: gw.Nodes(env.Outside, state)}
	for _, nodes := range [][]wire.NodeInfo{out.Nodes, out.External} {
		slices.SortFunc(nodes, func(a, b wire.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	}
	for _, p := range gw.replicas.Partitions.All() {
		out.Partitions = append(out.Partitions, logapi.Replica{Stream: p.Stream().ID, Partition: p.Number, Epoch: p.LedTerm()})
	}
	slices.SortFunc(out.Partitions, func(a, b logapi.Replica) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Partition, b.Partition))
	})
	return out
}
