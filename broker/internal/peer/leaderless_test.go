package peer_test

import (
	"slices"
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/raft"
)

// After a start of all nodes, partitions elect leaders before Raft's timers make them do so.
func TestClusterElectsAfterStart(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	if _, err := Operator(nodes[0]).CreateStream(t.Context(), cluster.StreamSpec{Name: "orders", Partitions: 6}, false); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		Eventually(t, "all replicas run", func() bool { return len(n.Replicas.Groups()) == 7 })
	}
	for _, n := range nodes {
		StopNode(t, n)
	}
	core, said := observer.New(zap.DebugLevel)
	var starting sync.WaitGroup
	for i, n := range nodes {
		starting.Go(func() {
			nodes[i] = StartNode(t, n.Disk.Data.Dir, InCluster(nil), func(c *base.Config) { c.Address, c.Logger = n.Addr().String(), zap.New(core) })
		})
	}
	starting.Wait()
	for _, n := range nodes {
		Eventually(t, "all groups have a leader", func() bool {
			for _, g := range n.Replicas.Groups() {
				if g.Leader() == "" {
					return false
				}
			}
			return true
		})
	}
	late := said.FilterMessage("heartbeat timeout reached, starting election").FilterFieldKey("partition")
	if late.Len() > 0 {
		t.Errorf("%d elections waited for a timer, the first of %v", late.Len(), late.All()[0].ContextMap())
	}
}

// A replica that has just voted for another one lets its own turn pass. Otherwise it would depose the winner.
func TestVoterDoesNotStandAtOnce(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], cluster.StreamSpec{Name: "s"})
	Eventually(t, "a voter's turn comes directly after its vote", func() bool {
		leader := LeaderOf(t, nodes, st)
		others := slices.DeleteFunc(slices.Clone(nodes), func(n *node.Node) bool { return n == leader })
		if ReplicaOn(t, leader, st).Raft.Group().Transfer(t.Context(), others[0].Self) != nil {
			return false
		}
		winner, voter := LeaderOf(t, nodes, st), ReplicaOn(t, others[1], st).Raft.Group()
		term := voter.Term()
		if winner != others[0] || voter.Leader() != winner.Self {
			return false
		}
		others[1].Peers.Detector().Campaign(winner.Self, [][]*raft.Group{{voter}})
		if !voter.Electing() {
			return false // the machine is slow, and the turn may have come too late
		}
		if voter.Leader() != winner.Self || voter.Term() != term {
			t.Errorf("the voter follows %q in term %d, not %s in term %d", voter.Leader(), voter.Term(), winner.Self, term)
		}
		return true
	})
}
