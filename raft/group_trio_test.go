package raft

import (
	"context"
	"testing"
	"time"
)

// The voters of a new group begin with the same entry. The first voter leads without waiting for timers.
func TestNewVotersElectTheFirst(t *testing.T) {
	g := newTrio(t, func(_ ServerID, c *PartitionConfig) { c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour })
	leader := g.leader()
	if leader.id() != "1.1" {
		t.Fatalf("%s leads", leader.id())
	}
	pend := leader.publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100))
	if pend.Err != nil || pend.Quorum != 2 || pend.Voters != 3 {
		t.Fatalf("%+v", pend)
	}
	members := leader.Group().Members()
	if len(members) != 3 || members[0].Server != "1.1" || !members[2].Voter {
		t.Fatalf("members %+v", members)
	}
}

// CommitTimeout is a minute here. Without the push, followers would learn of a commit only with the next entry.
func TestFollowersLearnWhatIsCommitted(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	for i := range uint64(20) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 100)).Err)
		for _, p := range g.replicas {
			eventually(t, "the follower's watermark", func() bool { return p.HighWatermark() == leader.HighWatermark() })
		}
	}
}

// A follower that restarts in an idle group does not know which entries are committed.
func TestReturnedFollowersLearnWhatIsCommitted(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	must(t, leader.publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)).Err)
	old := g.replicas["3.1"]
	eventually(t, "the follower's watermark", func() bool { return old.HighWatermark() == 1 })
	g.net.join("3.1", nil)
	old.Close()
	old.node.close()
	old.node.open()
	p := g.start("3.1", old.node)
	leader.Group().Returned("3.1")
	eventually(t, "the follower's watermark", func() bool { return p.HighWatermark() == 1 })
}

// Confirm on a follower waits until the follower has everything that the leader acknowledged.
func TestConfirm(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	for i := range uint64(20) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 100)).Err)
		for id, p := range g.replicas {
			must(t, p.Group().Confirm(t.Context()))
			if hw := p.HighWatermark(); hw != leader.HighWatermark() {
				t.Fatalf("%s is at %d, the leader at %d", id, hw, leader.HighWatermark())
			}
		}
	}
	// A former leader that does not know of its successor must not confirm anything.
	g.net.isolate(leader.id(), true)
	ended, end := context.WithCancel(t.Context())
	end()
	for _, p := range g.replicas { // whatever the last attempt has met
		wantErr(t, p.Group().Confirm(ended), context.Canceled)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	wantErr(t, leader.Group().Confirm(ctx), context.DeadlineExceeded)
}

func TestTransfer(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	for _, to := range []ServerID{"3.1", "2.1", "1.1"} {
		must(t, leader.Group().Transfer(t.Context(), to))
		leader = g.replicas[to].lead()
	}
	must(t, leader.Group().Transfer(t.Context(), ""))
	g.leader("1.1")
}

// Two of three servers are lost for good. The third continues with all entries that it has.
func TestRecover(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	for i := range uint64(10) {
		must(t, leader.publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 100)).Err)
	}
	left := g.replicas["3.1"]
	must(t, left.Group().Confirm(t.Context()))
	for id, p := range g.replicas {
		g.net.join(id, nil)
		p.Close()
		delete(g.replicas, id)
	}
	left.node.close()
	left.node.open()
	must(t, Recover(left.node.log, left.node.group(), "3.1", nil))
	p := g.start("3.1", left.node).lead()
	if _, next, _ := p.NextSequence(7); next != 10 || p.HighWatermark() != 10 {
		t.Fatalf("next sequence %d, high watermark %d", next, p.HighWatermark())
	}
	pend := p.publish(&Pending{Producer: 7, Sequence: 10, Count: 1}, batch(7, 10, 100))
	if pend.Err != nil || pend.Offset != 10 || pend.Voters != 1 {
		t.Fatalf("%+v", pend)
	}
}
