//go:build sim || faults

package placement_test

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// A rebalance ends when every replica votes and the preferred leaders lead, and a drained node that has to go on leading is a problem.
func TestLeadersInPlace(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	if _, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Replicas: 3}, false); err != nil {
		t.Fatal(err)
	}
	state := nodes[0].Catalog.State()
	p := state.Stream("orders").Partitions[0]
	first, second, third := p.Nodes[0], p.Nodes[1], p.Nodes[2]
	seen := func(leader uint64, votes bool) map[uint64]placement.NodeStatus {
		all := make(map[uint64]placement.NodeStatus)
		for _, id := range p.Nodes {
			all[id] = placement.NodeStatus{Replicas: []replica.State{{Group: p.Group, Leader: state.Nodes[leader].Server(), Term: 2, Votes: votes || id != third}}}
		}
		return all
	}
	if !placement.RebalanceDone(state, seen(first, true)) {
		t.Error("all is in place, but the rebalance goes on")
	}
	if placement.RebalanceDone(state, seen(second, true)) {
		t.Error("the preferred leader does not lead, but the rebalance ends")
	}
	if placement.RebalanceDone(state, seen(first, false)) {
		t.Error("a replica is still copied, but the rebalance ends")
	}
	without := seen(second, true)
	delete(without, first)
	if !placement.RebalanceDone(state, without) {
		t.Error("the rebalance waits for a node that does not answer")
	}

	drained := *state
	drained.Nodes = make(map[uint64]*catalog.Node)
	for id, n := range state.Nodes {
		is := *n
		is.Drained = id != third
		drained.Nodes[id] = &is
	}
	if got := placement.MustLead(&drained, placement.ReplicasOf(seen(first, true))); len(got) > 0 {
		t.Errorf("node %d can lead, but: %v", third, got)
	}
	waiting := placement.MustLead(&drained, placement.ReplicasOf(seen(first, false)))
	if len(waiting) != 1 || len(waiting[first]) != 1 || !strings.Contains(waiting[first][0].Reason, "until node") {
		t.Errorf("node %d does not vote yet, and the others must lead %v", third, waiting)
	}
	drained.Nodes[third].Drained = true
	if got := placement.MustLead(&drained, placement.ReplicasOf(seen(first, true))); len(got) != 1 || len(got[first]) != 1 || !strings.Contains(got[first][0].Reason, "undrain one of them") {
		t.Errorf("all nodes are drained, and they must lead %v", got)
	}
}
