//go:build sim

package peer_test

import (
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// After a start of all nodes, partitions elect leaders before Raft's timers make them do so.
func TestClusterElectsAfterStart(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	if _, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Partitions: 6}, false); err != nil {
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
			nodes[i] = StartNode(t, n.Disk.Data.Dir, InCluster(nil), func(c *env.Config) { c.Address, c.Logger = n.Addr().String(), zap.New(core) })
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
