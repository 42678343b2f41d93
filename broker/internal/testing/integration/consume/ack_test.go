//go:build sim

package consume_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestUnchangedJoinAndCommitAppendNothing(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	orders := CreateOn(t, n, catalog.StreamSpec{Name: "orders"})
	st, group := wire.StreamInfo{ID: orders.ID}, ReplicaOn(t, n, orders).Raft.Group()
	Publish(t, n, orders, Values("orders", 2, "%d")...)
	commit := func(from uint64) {
		p := ConnectConsumer(t, n)
		corr := p.Consume(st, 0, "billing", "a", Positions("orders"))
		p.Owns(corr, wire.OwnershipGranted, from)
		p.Reads(corr, 1)
		p.Answer(corr, st, 0, 0, 1, wire.OutcomeDone)
		p.Settled(1)
	}
	commit(0)
	before := group.Applied()
	if commit(1); group.Applied() != before {
		t.Errorf("the log has grown from entry %d to %d", before, group.Applied())
	}
}

func TestUnchangedCommitNeedsMajority(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	orders := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders"})
	leader, st := LeaderOf(t, nodes, orders), wire.StreamInfo{ID: orders.ID}
	Publish(t, leader, orders, Values("orders", 1, "%d")...)
	p := ConnectConsumer(t, leader)
	corr := p.Consume(st, 0, "billing", "a", Positions("orders"))
	p.Reads(corr, 1)
	p.Answer(corr, st, 0, 0, 1, wire.OutcomeDone)
	p.Settled(1)
	for _, n := range nodes {
		if n != leader {
			n.Abort()
		}
	}
	p.Answer(corr, st, 0, 0, 1, wire.OutcomeDone)
	for f, err := p.Read(); f.Op != wire.OpError; f, err = p.Read() {
		if err != nil || f.Op == wire.OpSettled {
			t.Fatalf("got %s, %v; want an error", f.Op, err)
		}
	}
}
