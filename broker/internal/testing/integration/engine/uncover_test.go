//go:build sim

package engine_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestPurgeWaitsForThePartitionWithOlderValues(t *testing.T) {
	nodes := nodetest.StartCluster(t, 3)
	st := nodetest.CreateOn(t, nodes[0], catalog.StreamSpec{Name: "users", Partitions: 2, Replicas: 1, KeepLatest: 1,
		Notes: streamnotes.Scattered.Set(nil)})
	var values []nodetest.Message
	for i := range 600 {
		values = append(values, nodetest.Message{Subject: "users", Key: fmt.Sprint(i), Value: "v"})
	}
	var leaders []*node.Node
	for number, at := range st.Partitions {
		time.Sleep(5 * time.Second)
		n := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n.Identity.Node == at.Nodes[0] })]
		nodetest.Connect(t, n).Fill(wire.StreamInfo{ID: st.ID, MapVersion: st.MapVersion}, uint32(number), values[number:])
		leaders = append(leaders, n)
	}
	purged := func() bool {
		_, err := nodetest.Operator(leaders[1]).Erase(t.Context(), api.Erase{Stream: st.ID, Partition: new(uint32(1))})
		return err == nil
	}
	if nodetest.StopNode(t, leaders[0]); purged() {
		t.Fatal("the newer values are purged while the older ones cannot be deleted")
	}
	older := nodetest.StartNode(t, leaders[0].Disk.Data.Dir, nodetest.InCluster(leaders[1]))
	nodetest.Eventually(t, "the purge succeeds", purged)
	for i, m := range values {
		newest, _, _ := nodetest.ReplicaOn(t, older, st).History([]byte(m.Key), "", latest.Page{Count: 1, MaxBytes: 1})
		if value := replica.FirstRecord(newest[0].Batches).Value; (len(value) > 0) != (i == 0) {
			t.Fatalf("key %s has the value %q", m.Key, value)
		}
	}
}
