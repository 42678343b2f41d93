package raft

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/storage"
)

// A follower with a reader learns of each commit at once, and does not answer that. A follower without one learns of it with the next entry,
// or within pushEvery.
func TestOnlyFollowersWithReadersGetEachCommit(t *testing.T) {
	var reads atomic.Bool
	reads.Store(true)
	readers := func(id ServerID, c *PartitionConfig) {
		c.ReadersWait = func() bool { return id == "2.1" && reads.Load() }
	}
	watchTrio(t, readers, func(t *testing.T, w *watchedTrio) {
		const records = 20
		wantWatermark := func(id ServerID, want uint64) {
			t.Helper()
			if got := w.replicas[id].HighWatermark(); got != storage.Offset(want) {
				t.Fatalf("%s has the high watermark %d, want %d", id, got, want)
			}
		}
		w.count()
		for range records {
			w.publish("1.1")
			wantWatermark("2.1", w.next)
			reads.Store(false) // the reader is busy with what it has got
		}
		wantWatermark("3.1", records-1)
		pass(pushEvery)
		wantWatermark("3.1", records)
		got := w.count()
		if got["2.1"] != (requestCount{records, records}) || got["3.1"] != (requestCount{records, 2}) {
			t.Errorf("the requests are %+v", got)
		}

		pass(readersFor) // the reader has left
		w.publish("1.1")
		w.publish("1.1")
		if pushes := w.count()["2.1"].unanswered; pushes > 1 { // its watermark tells nothing: another append may bring the commit
			t.Errorf("without a reader, the follower gets %d pushes within pushEvery", pushes)
		}
	})
}

// ConfirmProposals on a follower without readers does not wait for the end of a pause, even if a record is committed together with its barrier.
func TestConfirmDoesNotWaitForAPush(t *testing.T) {
	noReaders := func(_ ServerID, c *PartitionConfig) { c.ReadersWait = func() bool { return false } }
	watchTrio(t, noReaders, func(t *testing.T, w *watchedTrio) {
		began, leader, follower := time.Now(), w.replicas["1.1"], w.replicas["2.1"]
		for i := range uint64(10) {
			_, release := leader.node.fs.holdSync()
			must(t, leader.Publish(&Pending{Producer: 7, Sequence: i, Count: 1}, batch(7, i, 100)))
			confirmed := make(chan error)
			go func() { confirmed <- follower.Group().ConfirmProposals(t.Context()) }()
			synctest.Wait()
			release()
			must(t, <-confirmed)
			must(t, leader.take(1)[0].Err)
			if took, high := time.Since(began), follower.HighWatermark(); took != 0 || high != storage.Offset(i+1) {
				t.Fatalf("after %v of simulated time, the high watermark is %d, want %d", took, high, i+1)
			}
		}
	})
}

// A push has no answer, so the leader does not notice that it is lost. The leader repeats it after the next heartbeat.
func TestALostPushIsRepeated(t *testing.T) {
	seldom := func(_ ServerID, c *PartitionConfig) { c.CommitTimeout = time.Hour }
	watchTrio(t, seldom, func(t *testing.T, w *watchedTrio) {
		w.mu.Lock()
		w.alter = func(corr uint32, kind *uint8) {
			if corr == mux.NoAnswer {
				*kind = unknownKind
			}
		}
		w.mu.Unlock()
		w.publish("1.1")
		if high := w.replicas["2.1"].HighWatermark(); high != 0 {
			t.Fatalf("the push has arrived: the high watermark is %d", high)
		}
		pass(watchedTimeout / 4)
		if high := w.replicas["2.1"].HighWatermark(); high != 1 {
			t.Errorf("the high watermark is %d", high)
		}
	})
}

// A push to a follower without readers leaves with the next write to its node, or after pushEvery.
func TestAPushWithoutReadersJoinsTheNextWrite(t *testing.T) {
	noReaders := func(_ ServerID, c *PartitionConfig) { c.ReadersWait = func() bool { return false } }
	watchTrio(t, noReaders, func(t *testing.T, w *watchedTrio) {
		_, release := w.replicas["1.1"].node.fs.holdSync()
		time.AfterFunc(time.Millisecond, release) // when the writes of the entry have ended
		w.publish("1.1")
		stale := oneEntry(1, 1)
		stale.Term = 0
		_ = w.net.muxes["1.1"].Transport(0).Call(t.Context(), 1, "2.1", stale, new(hraft.AppendEntriesResponse), nil) // only the write matters
		synctest.Wait()
		if asked, other := w.replicas["2.1"].HighWatermark(), w.replicas["3.1"].HighWatermark(); asked != 1 || other != 0 {
			t.Fatalf("the high watermarks are %d and %d, want 1 and 0", asked, other)
		}
		for _, gap := range []time.Duration{0, pushEvery / 2, pushEvery, 3 * pushEvery / 2} {
			w.publish("1.1")
			pass(gap)
			w.publish("1.1")
			pass(pushEvery)
			if high := w.replicas["3.1"].HighWatermark(); high != storage.Offset(w.next) {
				t.Errorf("with %v between records, the high watermark is %d, want %d", gap, high, w.next)
			}
		}
	})
}
