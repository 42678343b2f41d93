package node_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

// Records that one node has acknowledged can be read from each, and a follower names the leader.
func TestClusterPublishesAndReads(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	ctx := t.Context()
	st, err := Operator(nodes[1]).CreateStream(ctx, catalog.StreamSpec{Name: "orders"}, false)
	if err != nil {
		t.Fatal(err)
	}
	if got := len(st.Partitions[0].Nodes); got != 3 {
		t.Fatalf("%d replicas, want 3", got)
	}
	var leader *node.Node
	Eventually(t, "one node leads", func() bool {
		for _, n := range nodes {
			if p := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]; p != nil && p.Raft.IsLeader() {
				leader = n
			}
		}
		return leader != nil
	})
	for _, n := range nodes {
		if n == leader {
			continue
		}
		ReplicaOn(t, n, st)
		p := Connect(t, n)
		p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, p.Next()))
		var e wire.Error
		if err := e.Decode(p.Recv(wire.OpError).Body); err != nil || e.Code != wire.CodeNotLeader || e.Leader != leader.Addr().String() {
			t.Errorf("OPEN at a follower: %v, %s at %q, want the leader at %s", err, e.Code, e.Leader, leader.Addr())
		}
	}
	var want []string
	p := Connect(t, leader)
	corr := p.Next()
	p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true}).AppendTo(nil, corr))
	p.Recv(wire.OpOpened)
	for i := range 20 {
		want = append(want, fmt.Sprint("record ", i))
		p.Send(wire.AppendPublish(nil, corr, Batch(t, uint64(i), Message{Subject: "orders.new", Key: "", Value: want[i]})))
		var a wire.Ack
		if err := a.Decode(p.Recv(wire.OpAck).Body); err != nil || a.Offset != uint64(i) || a.Quorum != 2 || a.Voters != 3 {
			t.Fatalf("ack %+v, %v", a, err)
		}
		for _, n := range nodes { // each node shows at once what was acknowledged
			if got := FetchAll(t, n, st); fmt.Sprint(got) != fmt.Sprint(want) {
				t.Fatalf("node %d gives %q, want %q", n.Identity.Node, got, want)
			}
		}
	}
}

// A node that cannot belong to the cluster does not start, and its error says why.
func TestClusterRefuses(t *testing.T) {
	first := StartNode(t, t.TempDir(), InCluster(nil))
	foreign := t.TempDir()
	StopNode(t, StartNode(t, foreign, InCluster(nil)))
	for name, tc := range map[string]struct {
		change func(*env.Config)
		want   explain.ID
	}{
		"another secret":                {func(c *env.Config) { c.Secret = "another secret of the tests" }, explain.ClusterSecret},
		"no secret":                     {func(c *env.Config) { c.Secret = "" }, explain.ClusterSecret},
		"data of another cluster":       {func(c *env.Config) { c.DataDir = foreign }, explain.ClusterRefused},
		"in the place of no node":       {func(c *env.Config) { c.Replace = 7 }, explain.ClusterRefused},
		"in the place of one that runs": {func(c *env.Config) { c.Replace = 1 }, explain.ClusterRefused},
		"at the address of another":     {func(c *env.Config) { c.Advertise = first.Addr().String() }, explain.ClusterRefused},
	} {
		cfg := env.Config{Address: "127.0.0.1:0", DataDir: t.TempDir()}
		InCluster(first)(&cfg)
		tc.change(&cfg)
		ctx, cancel := context.WithTimeout(t.Context(), Patience)
		n, err := TryStart(ctx, cfg)
		cancel()
		if n != nil {
			StopNode(t, n)
		}
		if err == nil || env.ErrorID(err) != tc.want {
			t.Errorf("%s: %v (%s), want %s", name, err, env.ErrorID(err), tc.want)
		}
	}
}

// Only some nodes have a partition. The others say where it is.
func TestClusterPartitionElsewhere(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "small", Replicas: 1}, false)
	if err != nil {
		t.Fatal(err)
	}
	holder := st.Partitions[0].Nodes[0]
	for _, n := range nodes {
		Eventually(t, "all know the stream", func() bool { return n.Catalog.State().Stream("small") != nil })
		p := Connect(t, n)
		p.Send((&wire.Metadata{Select: wire.SelectStream, Name: "small"}).AppendTo(nil, p.Next()))
		var top wire.Topology
		if err := top.Decode(p.Recv(wire.OpTopology).Body); err != nil || len(top.Nodes) != 3 || top.Streams[0].Partitions[0].Leader != holder {
			t.Errorf("node %d: %v, %+v, want node %d as the leader", n.Identity.Node, err, top, holder)
		}
		if n.Identity.Node == holder {
			continue
		}
		p.Send((&wire.Subscribe{Filter: "small.>", Credit: 1 << 20}).AppendTo(nil, p.Next()))
		var e wire.Error
		if err := e.Decode(p.Recv(wire.OpError).Body); err != nil || e.Code != wire.CodeUnsupported {
			t.Errorf("a subscription that would miss records: %v, %v", err, &e)
		}
	}
}

// A node that stops first hands its leaderships over, so that other nodes take publishes at once.
func TestClusterHandsOver(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	if _, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders", Partitions: 6}, false); err != nil {
		t.Fatal(err)
	}
	moved, err := (nodes[1].Placer).Transfer(t.Context(), api.TransferRequest{To: 1})
	if err != nil {
		t.Fatalf("%d moved: %v", moved, err)
	}
	leads := func(n *node.Node) (count int) {
		for _, g := range n.Replicas.Groups() {
			if g.IsLeader() {
				count++
			}
		}
		return count
	}
	Eventually(t, "node 1 leads everything", func() bool { return leads(nodes[0]) == 7 })
	nodes[0].Placer.HandOver(t.Context())
	Eventually(t, "it leads nothing", func() bool { return leads(nodes[0]) == 0 }) // the node notices that a moment after Raft
	Eventually(t, "the others lead everything", func() bool { return leads(nodes[1])+leads(nodes[2]) == 7 })
}
