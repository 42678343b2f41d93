package nodetest

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
)

// AwaitPlace waits until the replicas of a stream's first partition are exactly on these nodes, clients can read from
// each of them, and the other nodes have removed their data.
func AwaitPlace(t *testing.T, nodes []*node.Node, st *catalog.Stream, want ...uint64) {
	t.Helper()
	group := st.Partitions[0].Group
	for _, n := range nodes {
		if n.Ctx.Err() != nil {
			continue // killed
		}
		here := slices.Contains(want, n.Identity.Node)
		Eventually(t, fmt.Sprintf("node %d sees the replicas on %v", n.Identity.Node, want), func() bool {
			known := n.Catalog.State().Streams[st.ID]
			if known == nil {
				return false
			}
			at := known.Partitions[0]
			now := slices.Clone(at.Nodes)
			slices.Sort(now)
			p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
			placed := at.Target == nil && slices.Equal(now, want)
			if !here {
				return placed && p == nil && !n.Replicas.Leaves(&at) && !n.Disk.Data.Exists(disk.PartitionDir(group))
			}
			return placed && p != nil && !p.Joining.Load() &&
				placement.HasVoters(p.Raft.Group().Members(), placement.ServersOf(n.Catalog.State(), &at))
		})
	}
}

// Move moves the replicas of a stream's first partition.
func Move(t *testing.T, n *node.Node, st *catalog.Stream, target ...uint64) {
	t.Helper()
	changeCatalog(t, func() error {
		return n.Catalog.MoveReplicas(t.Context(), []catalog.Move{{Group: st.Partitions[0].Group, Target: target}})
	})
}
