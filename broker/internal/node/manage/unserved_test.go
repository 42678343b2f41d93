//go:build sim

package manage_test

import (
	"slices"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// A partition whose only replica is on a node that is down has no leader. Otherwise readers would take it for an empty one.
func TestClusterPartitionOfNodeThatIsDown(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "single", Replicas: 1, Partitions: 3}, false)
	if err != nil {
		t.Fatal(err)
	}
	holder := nodes[2].Identity.Node
	asked := nodes[0]
	Eventually(t, "it knows the stream", func() bool { return asked.Catalog.State().Stream("single") != nil })
	leaderless := func(g diagnose.Group) bool { return g.Leader == 0 }
	Eventually(t, "all partitions have leaders", func() bool { return !slices.ContainsFunc(Examined(t, asked).Named["single"].Groups, leaderless) })
	StopNode(t, nodes[2])

	c, err := client.Connect(t.Context(), asked.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	listed, err := c.Streams(t.Context())
	if err != nil || len(listed) != 1 {
		t.Fatalf("%+v, %v", listed, err)
	}
	groups := Examined(t, asked).Named["single"].Groups
	told := asked.Engine.PartitionsOf([]*catalog.Stream{st})[st.ID]
	for i, p := range st.Partitions {
		down := p.Nodes[0] == holder
		if client, admin := listed[0].Partitions[i].Leader, told[i].Leader; (client == 0) != down || (admin == 0) != down || leaderless(groups[i]) != down {
			t.Errorf("partition %d on node %d: leader %d, for the admin API %d; leaderless: %v", i, p.Nodes[0], client, admin, leaderless(groups[i]))
		}
	}
}

// New partitions get their replicas on nodes that are up, as long as there are enough.
func TestNewReplicasAvoidNodeThatIsDown(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	n, down := nodes[0], nodes[2].Identity.Node
	StopNode(t, nodes[2])
	Eventually(t, "the node knows that the other one is down", func() bool { return len(n.Placer.NodesDown()) == 1 })
	if st := CreateOn(t, n, catalog.StreamSpec{Name: "all", Partitions: 3}); st.Replicas != 3 {
		t.Errorf("a stream for all nodes has %d replicas", st.Replicas)
	}
	CreateOn(t, n, catalog.StreamSpec{Name: "grown", Replicas: 2})
	grown, err := Operator(n).UpdateStream(t.Context(), "grown", catalog.StreamUpdate{Partitions: new(uint32(4))}, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, st := range []*catalog.Stream{grown, CreateOn(t, n, catalog.StreamSpec{Name: "single", Replicas: 1, Partitions: 3})} {
		for i, p := range st.Partitions {
			if slices.Contains(p.Nodes, down) {
				t.Errorf("%s/%d is on the nodes %v, and node %d is down", st.Name, i, p.Nodes, down)
			}
		}
	}
}
