package manage

import (
	"cmp"
	"net"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// LogNode returns the node as LogService sees it.
func (mg *Manager) LogNode() interface{ Replicas() logapi.Replicas } {
	return logNode{&adminNode{manager: mg}}
}

// logNode is the node as the packages logapi and records see it.
type logNode struct{ *adminNode }

func (l logNode) Outside(local net.Addr) bool { return l.manager.SideOf(local) == env.Outside }

func (l logNode) SlowConsumerTimeout() time.Duration { return l.manager.Config().SlowConsumerTimeout }

func (l logNode) Rights(id *auth.Identity) records.Rights {
	return l.manager.engine.As(*id).MayUnaudited
}

func (l logNode) Refused(id *auth.Identity, action auth.Action, err error) {
	l.manager.guard.Audit.Refused(id, action, "", err)
}

func (l logNode) Replicas() logapi.Replicas {
	mg := l.manager
	state := mg.Catalog.State()
	out := logapi.Replicas{Node: mg.Identity.Node, Draining: mg.Draining.Load() || mg.CutOff(), State: state,
		Cluster: mg.Identity.ClusterHex, Nodes: mg.Nodes(env.Inside, state), External: mg.Nodes(env.Outside, state)}
	for _, nodes := range [][]wire.NodeInfo{out.Nodes, out.External} {
		slices.SortFunc(nodes, func(a, b wire.NodeInfo) int { return cmp.Compare(a.ID, b.ID) })
	}
	for _, p := range mg.replicas.Partitions.All() {
		out.Partitions = append(out.Partitions, logapi.Replica{Stream: p.Stream().ID, Partition: p.Number, Epoch: p.LedTerm()})
	}
	slices.SortFunc(out.Partitions, func(a, b logapi.Replica) int {
		return cmp.Or(cmp.Compare(a.Stream, b.Stream), cmp.Compare(a.Partition, b.Partition))
	})
	return out
}
