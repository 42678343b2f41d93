//go:build sim || faults

package manage_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node/manage"
	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Every node knows of the publishers and readers at the other nodes.
func TestActivity(t *testing.T) {
	nodes := StartCluster(t, 2)
	p := Connect(t, nodes[0])
	st := p.Create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1})
	at := int(nodes[0].Catalog.State().Stream("orders").Partitions[0].Nodes[0] - 1)
	Eventually(t, "both nodes know the stream, and it has a leader", func() bool {
		part, err := nodes[at].Replicas.Find(st.ID, 0)
		return err == nil && part.Raft.IsLeader() && nodes[1].Catalog.State().Stream("orders") != nil
	})
	p = Connect(t, nodes[at])
	a := Administer(t, nodes[1-at])
	await := func(what string, ok func(*adminv1.StreamActivity) bool) (got *adminv1.GetActivityResponse) {
		t.Helper()
		Eventually(t, what, func() bool {
			var err error
			if got, err = adminv1.NewClusterServiceClient(a.Conn).GetActivity(a.Ctx, &adminv1.GetActivityRequest{}); err != nil {
				t.Fatal(err)
			}
			return len(got.Nodes) == 2 && ok(got.Streams[0])
		})
		return got
	}
	await("an unused stream", func(s *adminv1.StreamActivity) bool {
		return s.SincePublished == nil && s.SinceRead == nil && s.Subscriptions == 0 && len(s.Stopped)+len(s.Electing) == 0
	})

	p.Fill(st, 0, Values("orders.a", 100, "%0100d"))
	got := await("the publish", func(s *adminv1.StreamActivity) bool { return s.SincePublished != nil })
	if s, n := got.Streams[0], got.Nodes[at]; s.Records != 100 || s.Bytes < 10_000 || !slices.Equal(s.Nodes, []uint64{n.Node}) || n.LargestStream != "orders" {
		t.Errorf("after a publish: %v", got)
	}

	corr := p.Subscribe(wire.Subscribe{Filter: "orders.>", Start: wire.Start{From: wire.FromNext}})
	await("the subscription", func(s *adminv1.StreamActivity) bool { return s.Subscriptions == 1 && s.SinceRead == nil })
	p.Send(wire.AppendEmpty(nil, wire.OpClose, corr))
	await("its end", func(s *adminv1.StreamActivity) bool { return s.Subscriptions == 0 && s.SinceRead != nil })
}

// Retention limits how far a log grows.
func TestMostBytes(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	for name, x := range map[string]struct {
		keep wire.Retention
		want outlook.Limits
	}{
		"all":  {wire.Retention{}, outlook.Limits{Segment: 7}},
		"age":  {wire.Retention{MaxAge: time.Hour}, outlook.Limits{MaxAge: time.Hour, Segment: 7}},
		"both": {wire.Retention{MaxAge: time.Hour, MaxBytes: 5000}, outlook.Limits{MaxAge: time.Hour, MaxBytes: 5000, Segment: 7}},
	} {
		part, err := n.Replicas.Find(p.Create(wire.CreateStream{Name: name, Retention: x.keep}).ID, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := manage.LimitsOf(part, 7); got != x.want {
			t.Errorf("%s: %+v, want %+v", name, got, x.want)
		}
	}
}
