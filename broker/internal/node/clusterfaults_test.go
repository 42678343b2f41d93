package node_test

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client can read only from one node. When a stream is created of which this node lacks partitions, the client is told.
func TestClusterEndsSubscriptionThatWouldMiss(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	clients := make([]*WireClient, len(nodes))
	for i, n := range nodes {
		clients[i] = Connect(t, n)
		clients[i].Subscribe(wire.Subscribe{Filter: "late.>"})
	}
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "late", Replicas: 1})
	for i, n := range nodes {
		if !n.Replicas.HoldsAny(st) {
			if e := clients[i].RecvError(wire.CodeUnsupported); e.Bits&wire.ErrorEndsCorr == 0 {
				t.Errorf("the subscription goes on: %v", &e)
			}
		}
	}
}

// A subscription exists from SUBSCRIBE on. What the client sends before the OK counts, although the node asks the leader first.
func TestClusterSubscriptionBeforeOK(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s"})
	leader := LeaderOf(t, nodes, st)
	p := Connect(t, leader)
	corr := p.Next()
	b := (&wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromNext}, Credit: 1}).AppendTo(nil, corr)
	p.Send(wire.Credit{Bytes: 1 << 20}.AppendTo(b, corr))
	p.Recv(wire.OpOK)
	Publish(t, leader, st, Message{Subject: "s", Key: "", Value: "1"}, Message{Subject: "s", Key: "", Value: "2"})
	for got := 0; got < 2; { // without more credit
		_, some := Records(t, p.Recv(wire.OpRecords))
		got += len(some)
	}
	corr = p.Next()
	b = (&wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromNext}, Credit: 1}).AppendTo(nil, corr)
	p.Send(wire.AppendEmpty(b, wire.OpUnsub, corr))
	for range 2 {
		if f := p.Recv(wire.OpOK); f.Corr != corr {
			t.Errorf("OK on %d, want %d", f.Corr, corr)
		}
	}
}

// Connections from a node that has advertised a host name also count as a node's, so the limit for clients does not refuse them.
func TestClusterKeepsRoomForNamedNodes(t *testing.T) {
	t.Parallel()
	first := StartNode(t, t.TempDir(), InCluster(nil))
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	StartNode(t, t.TempDir(), InCluster(first), func(c *env.Config) { c.Address, c.Advertise = "127.0.0.1:"+port, "localhost:"+port })
	if !first.Peers.MayBePeer(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}) {
		t.Error("a connection from the node at localhost counts as a client's")
	}
	if first.Peers.MayBePeer(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}) {
		t.Error("a connection from another host counts as a node's")
	}
}

// A producer goes on at a node that has not heard of its id yet.
func TestClusterKnowsProducersOfOthers(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s"})
	leader := LeaderOf(t, nodes, st)
	p := Connect(t, leader)
	for _, n := range nodes { // each node takes a range of ids of its own
		id, err := n.Catalog.MintProducer(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true, Producer: id}).AppendTo(nil, p.Next()))
		p.Recv(wire.OpOpened)
	}
	p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true, Producer: 1 << 40}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeProducerExpired)
}

// A follower leaves retention to the leader, and logs nothing about it.
func TestClusterFollowersAreQuiet(t *testing.T) {
	t.Parallel()
	core, said := observer.New(zap.WarnLevel)
	nodes := StartCluster(t, 3, func(c *env.Config) { c.Logger = zap.New(core) })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Retention: wire.Retention{MaxRecords: 1}})
	for _, n := range nodes {
		ReplicaOn(t, n, st)
		n.Jobs.Retain(time.Time{}, false)
	}
	if all := said.FilterMessage("retention").All(); len(all) > 0 {
		t.Errorf("%d warnings, the first: %v", len(all), all[0].ContextMap())
	}
}

// A stream gets a subject through one node. Records with it can be published at once at another node, which leads.
func TestClusterTakesNewSubjects(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Subjects: []string{"old"}})
	leader := LeaderOf(t, nodes, st)
	other := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader })]
	p := Connect(t, leader)
	corr := p.Next()
	p.Send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion}).AppendTo(nil, corr))
	p.Recv(wire.OpOpened)
	subjects := []string{"old"}
	for i := range 50 {
		subjects = append(subjects, fmt.Sprint("new", i))
		if _, err := Operator(other).UpdateStream(t.Context(), "s", catalog.StreamUpdate{Subjects: subjects}, false); err != nil {
			t.Fatal(err)
		}
		p.Send(wire.AppendPublish(nil, corr, Batch(t, uint64(i), Message{Subject: subjects[i+1], Key: "", Value: "v"})))
		p.Recv(wire.OpAck)
	}
}
