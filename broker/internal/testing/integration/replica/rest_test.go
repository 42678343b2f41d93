//go:build sim

package replica_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// With the timers of a node, an idle partition rests. It then still gets a new leader, whose record reaches the reader of a follower.
func TestRestingPartitionLosesItsLeader(t *testing.T) {
	sw, st, leader, followers := startSwitched(t)
	for _, n := range followers {
		g := ReplicaOn(t, n, st).Raft.Group()
		Eventually(t, "the follower rests", g.FollowerRests)
	}
	sw.Isolate(leader.Addr().String())
	next := LeaderOf(t, followers, st)
	other := followers[0]
	if other == next {
		other = followers[1]
	}
	p := ReplicaOn(t, other, st)
	Eventually(t, "the follower knows the new leader", func() bool { return p.Raft.Group().Leader() == next.Self && !p.CutOff() })
	if p.ReadersWait() {
		t.Error("a reader waits before one has subscribed")
	}
	reader := Connect(t, other)
	sub := reader.Subscribe(wire.Subscribe{Filter: "s", Start: wire.Start{From: wire.FromOffset, Value: 1}})
	Eventually(t, "the replica knows that a reader waits", p.ReadersWait)
	Publish(t, next, st, Message{Subject: "s", Value: "after"})
	if got := reader.Receive(sub, 1); got[0].Value != "after" {
		t.Errorf("the reader gets %+v", got)
	}
}
