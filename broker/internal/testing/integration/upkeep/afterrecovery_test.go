//go:build sim

package upkeep_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestErasureDoesNotWaitForAbandonedNodes(t *testing.T) {
	nodes := StartCluster(t, 2)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Replicas: 2})
	dir := nodes[0].Disk.Data.Dir
	for _, n := range nodes {
		StopNode(t, n)
	}
	if err := node.Recover(t.Context(), dir, func(*node.Recovery) error { return nil }); err != nil {
		t.Fatal(err)
	}
	n := StartNode(t, dir, InCluster(nil))
	Eventually(t, "the end of the recovery", func() bool {
		return n.Catalog.State().Streams[st.ID].Partitions[0].Recovery == nil && ReplicaOn(t, n, st).Raft.IsLeader()
	})
	Publish(t, n, st, Message{Subject: "users", Key: "alice", Value: Secret})
	if begun, err := n.Jobs.Erase(t.Context(), api.Erase{ID: "e", Stream: st.ID, Key: []byte("alice")}); len(begun) != 1 {
		t.Fatal(err)
	}
	Erased(t, st.ID, n)
	if found := filesWith(t, dir, Secret); len(found) > 0 {
		t.Errorf("the erasure is done, and the record is in %v", found)
	}
}
