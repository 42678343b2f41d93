package raft

import (
	"testing"
	"time"
)

func TestElectionTimeoutGrowsUntilThereIsALeader(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		g := w.replicas["2.1"].Group()
		want := func(when string, d time.Duration) {
			t.Helper()
			if got := g.current().raft.ReloadableConfig().ElectionTimeout; got != d || g.Electing() != (d > watchedTimeout) {
				t.Errorf("%s: the election timeout is %v, want %v; electing: %t", when, got, d, g.Electing())
			}
		}
		w.silence("2.1")
		pass(4 * watchedTimeout)
		g.noteVoteDuration(4 * time.Second)
		want("after a slow vote", 12*time.Second)
		g.noteVoteDuration(time.Hour)
		want("after a hung disk", maxElection)
		w.silence("")
		for g.Leader() == "" {
			pass(10 * time.Millisecond)
		}
		want("with a leader", watchedTimeout)
		g.noteVoteDuration(4 * time.Second)
		want("after a late answer", watchedTimeout)
	})
}

func TestNetworkPartitionMakesNoWaitLonger(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		g := w.replicas["2.1"].Group()
		w.silence("2.1")
		must(t, g.Campaign())
		pass(5 * time.Minute)
		if got := g.current().trans.electionTimeout(); got != watchedTimeout || g.Electing() {
			t.Errorf("the election timeout is %v; electing: %t", got, g.Electing())
		}
	})
}

// The only follower needs longer for a sync than the leader's lease lasts. Only a hung disk ends the leadership.
func TestSlowFollowerKeepsItsLeader(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		leader := w.replicas["1.1"]
		w.silence("3.1")
		_, release := w.replicas["2.1"].node.fs.holdSync()
		defer release()
		must(t, leader.Publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)))
		if pass(defaultDiskStall); !leader.IsLeader() {
			t.Error("a slow sync has ended the leadership")
		}
		if pass(watchedTimeout + time.Second); leader.IsLeader() {
			t.Error("a follower with a hung disk still answers heartbeats")
		}
	})
}
