package raft

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

// read calls Confirm in the background, and waits until it blocks.
func (w *watchedTrio) read(id ServerID) <-chan error {
	done, g := make(chan error, 1), w.replicas[id].Group()
	go func() {
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
		defer cancel()
		done <- g.Confirm(ctx)
	}()
	synctest.Wait()
	return done
}

// Followers without readers get commits late. A read must still see the last ack at once.
func TestReadsSeeEveryAckAndWriteNothing(t *testing.T) {
	noReaders := func(_ ServerID, c *PartitionConfig) { c.ReadersWait = func() bool { return false } }
	watchTrio(t, noReaders, func(t *testing.T, w *watchedTrio) {
		began, log := time.Now(), w.replicas["1.1"].node.log
		last := log.Bounds().Last
		for i := range 12 {
			w.publish("1.1")
			id := threeServers[i%3]
			must(t, <-w.read(id))
			if high := w.replicas[id].HighWatermark(); uint64(high) != w.next {
				t.Fatalf("%s has the high watermark %d, want %d", id, high, w.next)
			}
		}
		if added := log.Bounds().Last - last; added != 12 || time.Since(began) != 0 {
			t.Errorf("12 records and 12 reads took %d entries and %v of simulated time", added, time.Since(began))
		}
	})
}

// The probes of the first read were sent before the other reads began, so those share a second round.
func TestConcurrentReadsShareTheNextRound(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		w.publish("1.1")
		w.silence("3.1")
		w.count()
		release := w.holdRequests()
		var reads []<-chan error
		for range 100 {
			reads = append(reads, w.read("1.1"))
		}
		release()
		for _, done := range reads {
			must(t, <-done)
		}
		if got := w.count()["2.1"]; got != (requestCount{answered: 2}) {
			t.Errorf("the follower got %+v, want two probes", got)
		}
	})
}

func TestAPartitionedRestingLeaderConfirmsNoRead(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		must(t, <-w.read("1.1"))
		w.rest("1.1")
		w.silence("1.1")
		wantErr(t, <-w.read("1.1"), context.DeadlineExceeded)
		if !w.replicas["1.1"].IsLeader() {
			t.Error("the leader has stepped down, so the test proves nothing")
		}
	})
}

// The followers answer the old leader, but in a later term. It hears nothing else from them.
func TestADeposedLeaderConfirmsNoRead(t *testing.T) {
	g := newTrio(t, func(_ ServerID, c *PartitionConfig) { c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour })
	old := g.leader().Group()
	for _, p := range g.replicas {
		must(t, p.Group().ConfirmProposals(t.Context()))
	}
	for _, id := range trioIDs[1:] {
		appendTo(t, g.replicas[id].Group(), uint64(old.Term())+1, 0, 0, 0)
	}
	_, err := old.readIndex(t.Context())
	wantErr(t, err, ErrNotLeader)
}

func TestReadsDoNotKeepALeaderWithAHungDisk(t *testing.T) {
	watchTrio(t, nil, func(t *testing.T, w *watchedTrio) {
		leader := w.replicas["1.1"]
		_, release := leader.node.fs.holdSync()
		t.Cleanup(release)
		go leader.Group().Barrier(t.Context())
		go func() {
			for backoff.Sleep(t.Context(), 100*time.Millisecond) {
				_ = leader.Group().Confirm(t.Context())
			}
		}()
		w.publish(w.successor(elections))
	})
}

// No later entry makes raft send the record again.
func TestReadOnAFollowerThatHasMissedTheLastAppend(t *testing.T) {
	watchTrio(t, func(_ ServerID, c *PartitionConfig) { c.CommitTimeout = time.Hour }, func(t *testing.T, w *watchedTrio) {
		old := w.replicas["3.1"]
		old.Close()
		w.publish("1.1")
		p := w.start("3.1", old.node)
		must(t, <-w.read("3.1"))
		if p.HighWatermark() != 1 {
			t.Errorf("the high watermark is %d", p.HighWatermark())
		}
	})
}
