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
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Replicas: 3}, false)
	if err != nil {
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
	if !placement.InPlace(state, seen(first, true)) {
		t.Error("all is in place, but the rebalance goes on")
	}
	if placement.InPlace(state, seen(second, true)) {
		t.Error("the preferred leader does not lead, but the rebalance ends")
	}
	if placement.InPlace(state, seen(first, false)) {
		t.Error("a replica is still copied, but the rebalance ends")
	}
	without := seen(second, true)
	delete(without, first)
	if !placement.InPlace(state, without) {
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
	if leader, why := placement.KeepsLeading(&drained, st, 0, placement.ReplicasOf(seen(first, false))[p.Group]); leader != first || !strings.Contains(why, "until node") {
		t.Errorf("node %d keeps leading, because %q", leader, why)
	}
	drained.Nodes[third].Drained = true
	if got := placement.MustLead(&drained, placement.ReplicasOf(seen(first, true))); len(got) != 1 || len(got[first]) != 1 || !strings.Contains(got[first][0].Reason, "undrain one of them") {
		t.Errorf("all nodes are drained, and they must lead %v", got)
	}
}

// A replica that moves back to its node finds an old vote of its own in the log. It does not count before the leader says so.
func TestReturningReplicaDoesNotVote(t *testing.T) {
	on := placement.ReplicasOf(map[uint64]placement.NodeStatus{
		1: {Replicas: []replica.State{{Group: 7, Leader: "1.1", Term: 3, Votes: true, Learners: []uint64{3, 4}}}},
		2: {Replicas: []replica.State{{Group: 7, Leader: "1.1", Term: 3, Votes: true}}},
		3: {Replicas: []replica.State{{Group: 7, Leader: "1.1", Term: 3, Votes: true}}},
	})[7]
	if len(on) != 3 || !on[1].Votes || !on[2].Votes || on[3].Votes {
		t.Errorf("the replicas are %+v", on)
	}
}
