//go:build sim || faults

package replica_test

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

func TestValuesElsewhereNeedsAllLeaders(t *testing.T) {
	nodes := nodetest.StartCluster(t, 3)
	st := nodetest.CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Partitions: 3, Replicas: 1, KeepLatest: 1,
		Notes: streamnotes.Scattered.Set(nil)})
	first := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n.Identity.Node == st.Partitions[0].Nodes[0] })]
	second := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n.Identity.Node == st.Partitions[1].Nodes[0] })]
	nodetest.Publish(t, nodetest.LeaderOf(t, []*node.Node{first}, st), st, nodetest.Message{Subject: "users", Key: "a", Value: "1"})
	a, b := sha256.Sum256([]byte("ka")), sha256.Sum256([]byte("kb"))
	ask := func() ([][]byte, error) {
		p, err := second.Replicas.Find(st.ID, 1)
		if err != nil {
			return nil, err
		}
		return p.ValuesElsewhere(func() [][]byte { return [][]byte{a[:16], b[:16]} })
	}
	nodetest.Eventually(t, "only the key a has a value", func() bool {
		found, err := ask()
		return err == nil && len(found) == 1 && bytes.Equal(found[0], a[:16])
	})
	nodetest.StopNode(t, first)
	if found, err := ask(); err == nil {
		t.Fatalf("%x without the leader of partition 0", found)
	}
}
