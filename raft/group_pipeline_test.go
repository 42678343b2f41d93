package raft

import (
	"reflect"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// publishIntoHeldSync publishes one record while the leader's sync hangs, and returns when both followers have stored it.
func publishIntoHeldSync(t *testing.T, g *trio, leader *testPartition) (release func()) {
	t.Helper()
	last := leader.node.log.Bounds().Last
	eventually(t, "followers that have everything", func() bool {
		for _, m := range leader.Group().Members() {
			if m.Matched < last {
				return false
			}
		}
		return true
	})
	held, resume := leader.node.fs.holdSync()
	release = sync.OnceFunc(resume)
	t.Cleanup(release)
	must(t, leader.Publish(&Pending{Producer: 7, Count: 1}, batch(7, 0, 100)))
	wait(t, held, "the leader's sync")
	for _, p := range g.replicas {
		if p != leader {
			eventually(t, "the entry on a follower", func() bool { return p.node.log.Bounds().Last == last+1 })
		}
	}
	return release
}

// Followers sync an entry while the leader does. They get it once, and nobody learns of it before the leader's sync has ended.
func TestFollowersSyncBesideTheLeader(t *testing.T) {
	g := newTrio(t, lasting)
	leader := g.leader()
	var sent atomic.Int32
	g.net.mu.Lock()
	g.net.passed = func(_, _ ServerID, request any) {
		if r, ok := request.(*hraft.AppendEntriesRequest); ok && len(r.Entries) > 0 && r.Entries[0].Type == hraft.LogCommand {
			sent.Add(1)
		}
	}
	g.net.mu.Unlock()
	release := publishIntoHeldSync(t, g, leader)
	for id, p := range g.replicas {
		if hw := p.HighWatermark(); hw != 0 || len(p.answers) > 0 {
			t.Errorf("during the leader's sync, %s has the high watermark %d and %d answers", id, hw, len(p.answers))
		}
	}
	release()
	if pend := leader.take(1)[0]; pend.Err != nil || pend.Offset != 0 || pend.Quorum != 2 {
		t.Fatalf("%+v", pend)
	}
	for _, p := range g.replicas {
		eventually(t, "the follower's watermark", func() bool { return p.HighWatermark() == 1 })
	}
	if n := sent.Load(); n != 2 {
		t.Errorf("the entry was sent %d times to two followers", n)
	}
}

// The leader loses an entry that the followers have, as after a power cut during its sync. It gets the entry back from its successor, and
// the producer's second attempt is a duplicate.
func TestALeaderLosesWhatItSentEarly(t *testing.T) {
	g := newTrio(t, lasting)
	old := g.leader()
	before := old.node.copyKilled()
	release := publishIntoHeldSync(t, g, old)
	g.net.isolate(old.id(), true)
	release()
	old.Close()
	before.open()
	returned := g.start(old.id(), before)
	must(t, g.replicas["2.1"].Group().current().trans.timeoutNow())
	leader := g.leader(old.id())
	g.net.isolate(old.id(), false)
	for sequence := range uint64(2) {
		pend := leader.publish(&Pending{Producer: 7, Sequence: sequence, Count: 1}, batch(7, sequence, 100))
		if pend.Err != nil || pend.Offset != storage.Offset(sequence) {
			t.Fatalf("%+v", pend)
		}
	}
	eventually(t, "the former leader's watermark", func() bool { return returned.HighWatermark() == 2 })
	if got, want := returned.readAll(100), leader.readAll(100); !reflect.DeepEqual(got, want) {
		t.Errorf("the former leader has %v, the leader %v", got, want)
	}
}

// A follower that still syncs one entry gets the next one early too, but no more than that.
func TestTheSlowerFollowerStaysInStep(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		slow := w.replicas["3.1"]
		_, resume := slow.node.fs.holdSync()
		release := sync.OnceFunc(resume)
		t.Cleanup(release)
		w.count()
		for range 5 {
			w.publish("1.1")
		}
		if got := w.count()["3.1"]; got != (requestCount{answered: 2}) {
			t.Errorf("during its sync, the follower has got %+v", got)
		}
		release()
		synctest.Wait()
		if got, want := slow.readAll(100), w.replicas["1.1"].readAll(100); len(want) != 5 || !reflect.DeepEqual(got, want) {
			t.Errorf("the follower has %v, the leader %v", got, want)
		}
	})
}

// The pipeline of a deposed leader may still be loading. It must not send its successor's entries in its own term.
func TestAPipelineLoadsNothingAfterItsTerm(t *testing.T) {
	node := newNode(t)
	node.open()
	g, _ := node.follower(t)
	successor := oneEntry(3, 10)
	successor.PrevLogTerm = 1
	_, err := g.Deliver(successor)
	must(t, err)
	wantErr(t, g.loadNext(&hraft.AppendEntriesRequest{Term: 2, PrevLogEntry: 2}, 3, rpc.MaxAppendBytes), ErrNotLeader)
}
