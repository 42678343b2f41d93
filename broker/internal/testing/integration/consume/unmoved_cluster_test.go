//go:build sim

package consume_test

import (
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestNewLeaderKnowsTheLossOfUnmovedConsumers(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	Eventually(t, "all nodes use the newest format", func() bool {
		return !slices.ContainsFunc(nodes, func(n *node.Node) bool { return !n.Catalog.State().DerivesConsumers() })
	})
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Partitions: 2})
	leader := -1
	Eventually(t, "partition 1 has a leader", func() bool {
		leader = slices.IndexFunc(nodes, func(n *node.Node) bool {
			p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 1}]
			return p != nil && p.Leads()
		})
		return leader >= 0
	})
	s := stoppedAt(t, nodes[leader], 2)
	s.publish(20)
	s.create("early", "orders.>")
	s.deleteBelow(5)
	s.create("late", "orders.>")
	s.deleteBelow(8)
	s.wantStored()
	StopNode(t, nodes[leader])

	other := nodes[(leader+1)%len(nodes)]
	for name, lost := range map[string]uint64{"early": 8, "late": 3} {
		var found api.ConsumerState
		Eventually(t, "a new leader answers", func() bool {
			states, silent := other.Consumers.Consumers(t.Context(), name)
			for _, one := range states {
				if one.Partition == 1 {
					found = one
				}
			}
			return len(silent) == 0
		})
		if found.Lost != lost || found.Left != 12 {
			t.Errorf("%s has lost %d records, and has a lag of %d", name, found.Lost, found.Left)
		}
	}
}
