package node_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// holdCatalog keeps a node from applying changes of the catalog, until release is called or the test ends.
func holdCatalog(t *testing.T, n *node.Node) (release func()) {
	if n.Catalog.Leads() {
		t.Fatal("the node leads the catalog")
	}
	release = n.HoldCatalog()
	t.Cleanup(release)
	return release
}

// A stream gets another subject. A follower that does not know it yet must not give its records to a subscriber of the old subject.
func TestClusterFiltersBeforeCatalog(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Subjects: []string{"old"}})
	leader := LeaderOf(t, nodes, st)
	follower := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n != leader && !n.Catalog.Leads() })]
	ReplicaOn(t, follower, st)
	p := Connect(t, follower)
	corr := p.Subscribe(wire.Subscribe{Filter: "old"})
	holdCatalog(t, follower)
	st, err := Operator(leader).UpdateStream(t.Context(), "s", catalog.StreamUpdate{Subjects: []string{"old", "new"}}, false)
	if err != nil {
		t.Fatal(err)
	}
	Publish(t, leader, st, Message{Subject: "new", Key: "", Value: "secret"}, Message{Subject: "old", Key: "", Value: "for all"})
	if got := p.Receive(corr, 1); got[0].Subject != "old" {
		t.Errorf("the subscription to old gets %+v", got)
	}
}

// A node that cannot ask how long a stream keeps its records at present deletes none.
func TestClusterRetainsByNewCatalog(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, func(c *env.Config) { c.KeepInterval, c.SegmentBytes = time.Hour, 64<<10 })
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "s", Retention: wire.Retention{MaxRecords: 1000}})
	leader := nodes[2]
	p := ReplicaOn(t, leader, st)
	if _, err := (nodes[0].Placer).Transfer(t.Context(), api.TransferRequest{Stream: st, To: leader.Identity.Node}); err != nil {
		t.Fatal(err)
	}
	<-p.Raft.Leading()
	Publish(t, leader, st, slices.Repeat([]Message{{Subject: "s", Key: "", Value: strings.Repeat("x", 20_000)}}, 20)...)
	release := holdCatalog(t, leader)
	if _, err := nodes[0].Catalog.UpdateStream(t.Context(), "s", catalog.StreamUpdate{Retention: &wire.Retention{MaxRecords: 1}}); err != nil {
		t.Fatal(err)
	}
	release()
	Eventually(t, "it takes over the shorter time", func() bool { return p.Stream().Retention.MaxRecords == 1 })
	release = holdCatalog(t, leader)
	if _, err := nodes[0].Catalog.UpdateStream(t.Context(), "s", catalog.StreamUpdate{Retention: &wire.Retention{}}); err != nil {
		t.Fatal(err)
	}
	leader.Jobs.Retain(time.Time{}, false)
	if start := p.Raft.LogStart(); start != 0 {
		t.Errorf("records below %d are deleted, although the stream keeps all", start)
	}
	release()
}

// One node has created a stream. Clients of another node can use it, although that node may not have heard of it yet.
func TestClusterKnowsStreamsOfOthers(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	other := nodes[2]
	p := Connect(t, other)
	release := holdCatalog(t, other)
	_, _ = nodes[0].Catalog.CreateStream(t.Context(), catalog.StreamSpec{Name: "first"}) // the other node stops after it has applied this stream
	st, err := nodes[0].Catalog.CreateStream(t.Context(), catalog.StreamSpec{Name: "s"})
	if err != nil {
		t.Fatal(err)
	}
	p.Send((&wire.Metadata{Select: wire.SelectStream, Name: "s"}).AppendTo(nil, p.Next()))
	time.Sleep(50 * time.Millisecond) // otherwise the node may have heard of the stream before it looks, and the test finds nothing
	release()
	if got := p.Topology().Streams[0]; got.ID != st.ID {
		t.Errorf("%+v", got)
	}
}

// A node that does not know a stream yet must not delete it for a client that has a right only to what such a name captures by default.
func TestChangeIsAuthorizedByNewCatalog(t *testing.T) {
	t.Parallel()
	nodes := StartSecureCluster(t, NewCA(t), 3)
	AddRules(t, nodes[0], Allow("ann", auth.RightCreate, "pay"), Allow("ann", auth.RightCreate, "pay.>"))
	late, ann := nodes[2], auth.Identity{Name: "ann", Method: "certificate"}
	Eventually(t, "the node knows the rules", func() bool { return late.Engine.As(ann).May(auth.DeleteStream, "pay", "pay", "pay.>") == nil })
	release := holdCatalog(t, late)
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "first", Replicas: 1}) // the node hangs at this change
	CreateOn(t, nodes[0], catalog.StreamSpec{Name: "pay", Subjects: []string{"salaries.>"}, Replicas: 1})
	asked := &noticing{Context: t.Context(), waits: release}
	if _, err := late.Engine.As(ann).DeleteStream(asked, "pay", false); !errors.Is(err, auth.ErrDenied) {
		t.Errorf("the deletion: %v", err)
	}
	if nodes[0].Catalog.State().Stream("pay") == nil {
		t.Error("the stream is deleted")
	}
}

// The settings of a NATS consumer are in the catalog. A new leader that lacks them must not say that there is no such consumer.
func TestNATSConsumerIsFoundByNewCatalog(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3, ServeNATS)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	first := LeaderOf(t, nodes, st)
	late := nodes[slices.IndexFunc(nodes, func(n *node.Node) bool { return n != first && !n.Catalog.Leads() })]
	p := ReplicaOn(t, late, st)
	maker, asker := ConnectNATS(t, first, "", nil), ConnectNATS(t, late, "", nil)
	maker.Expect("PONG")
	asker.Expect("PONG")
	const tryAgain = 10008
	ask := func(c *NatsClient, subject, body string) int {
		var info NatsInfo
		c.Ask("$JS.API.CONSUMER."+subject+".orders.billing", body, &info)
		if n := info.Error.Number; n != 0 && n != tryAgain {
			t.Fatalf("%s: %+v", subject, info.Error)
		}
		return info.Error.Number
	}
	Eventually(t, "the consumer is made", func() bool {
		return ask(maker, "DURABLE.CREATE", `{"stream_name":"orders","config":{"durable_name":"billing","ack_policy":"explicit"}}`) == 0
	})
	// A node whose catalog is held cannot begin to lead. So the test takes the settings away, and gives them back when the node leads.
	settings, none := first.Catalog.State().Stream("orders").Notes, catalog.Notes{}
	for name := range settings {
		none[name] = ""
	}
	if _, err := Operator(late).UpdateStream(t.Context(), "orders", catalog.StreamUpdate{Notes: none}, false); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the node leads", func() bool {
		leader := LeaderOf(t, nodes, st)
		return leader == late || ReplicaOn(t, leader, st).Raft.Group().Transfer(t.Context(), late.Self) == nil && p.Leads()
	})
	release := holdCatalog(t, late)
	if _, err := first.Catalog.UpdateStream(t.Context(), "orders", catalog.StreamUpdate{Notes: settings}); err != nil {
		t.Fatal(err)
	}
	ask(asker, "INFO", "")
	release()
	Eventually(t, "the node finds the consumer", func() bool { return ask(asker, "INFO", "") == 0 })
}

// noticing is a context that calls waits when somebody begins to wait for it.
type noticing struct {
	context.Context
	waits func()
}

func (c *noticing) Done() <-chan struct{} {
	c.waits()
	return c.Context.Done()
}
