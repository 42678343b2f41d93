package client

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// keysBatch encodes a value of each key, or a tombstone if it has the prefix "-".
func keysBatch(keys ...string) []byte { return keysBatchOn("orders", keys...) }

func keysBatchOn(subject string, keys ...string) []byte {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for _, key := range keys {
		var headers []wire.Header
		key, deleted := strings.CutPrefix(key, "-")
		if deleted {
			headers = []wire.Header{{Name: []byte(deletedHeader)}}
		}
		if err := b.Append(subject, []byte(key), nil, headers, 1000); err != nil {
			panic(err)
		}
	}
	return b.Finish(0, false)
}

// The tombstone of "gone" had offset 1. The node removes it after it has sent the value.
func TestWatchLeavesOutAKeyWhoseTombstoneIsGone(t *testing.T) {
	p, kv := kvNode(t, 0)
	first := async(func() (KVEntry, error) {
		for e, err := range kv.Watch(t.Context()) {
			return e, err
		}
		return KVEntry{}, nil
	})
	p.metadata(orders(1))
	corr, _ := p.subscribe()
	p.send(recordsFrame(corr, 0, 0, 1, keysBatch("gone")))
	p.send(recordsFrame(corr, 0, 2, 3, keysBatch("stays")))
	p.metadata(ordersEndingAt(3))
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 2, 3, keysBatch("stays")))
	p.metadata(ordersEndingAt(3))
	if got := wait(t, first); got.err != nil || got.value.Key != "stays" {
		t.Fatalf("the first entry is %+v", got)
	}
}

func TestWatchOfABucketThatWasCreatedAgain(t *testing.T) {
	p, kv := kvNode(t, 0)
	values := watchedValues{"stays": {}}
	missing := async(func() (missedChanges, error) { return values.differences(t.Context(), kv, allKeys) })
	p.send((&wire.Error{Code: wire.CodeUnknownStream}).AppendTo(nil, p.next(wire.OpFetch).Corr))
	p.metadata(orders(1))
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 0, 1, keysBatch("stays")))
	if got := wait(t, missing); got.err != nil || len(got.value) > 0 {
		t.Fatalf("%+v", got)
	}
}

func TestWatchOfAReplacementThatExpiresBeforeItIsRead(t *testing.T) {
	p, kv := kvNode(t, wire.FeatureBuckets)
	w := newWatcher(kv, kv.checked.Load(), nil, allKeys.key)
	w.values["k"] = watchedValue{}
	entries := async(func() (all []KVEntry, err error) {
		if w.missed, err = w.values.differences(t.Context(), kv, allKeys); err == nil {
			err = w.missed.readValues(t.Context(), kv)
		}
		w.yieldMissed(func(e KVEntry, _ error) bool {
			all = append(all, e)
			return true
		})
		return all, err
	})
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 1, 2, keysBatchOn("orders.eu", "k")))
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 2, 2))
	if got := wait(t, entries); got.err != nil || len(got.value) != 1 || !got.value[0].Deleted {
		t.Fatalf("%+v", got)
	}
}

// During an upgrade, a watch can get its records from a new node and its listing from an old one.
func TestListingOfAnOlderNodeDeletesNoKeyOfAnotherSubject(t *testing.T) {
	p, kv := kvNode(t, 0)
	values := watchedValues{"gone": {}, "other": {otherSubject: true}}
	missing := async(func() (missedChanges, error) { return values.differences(t.Context(), kv, allKeys) })
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 2, 2))
	got := wait(t, missing)
	if _, gone := got.value["gone"]; got.err != nil || len(got.value) != 1 || !gone {
		t.Fatalf("%+v", got)
	}
}

// pausedWatch starts a watch of the keys "gone" and "late", whose application pauses for a day. Then "stays" arrives at
// offset 3. The result has the next n entries. Call it in a synctest bubble.
func pausedWatch(t *testing.T, n int) (p *peer, corr uint32, entries func() []string) {
	p, kv := kvNode(t, 0)
	result := async(func() (all []string, err error) {
		st, sub, err := kv.subscribe(t.Context())
		if err != nil {
			return nil, err
		}
		defer sub.Close()
		w := newWatcher(kv, st, sub, allKeys.key)
		if _, err := w.currentValues(t.Context()); err != nil {
			return nil, err
		}
		w.doubts.recheckAt, w.doubts.notBefore = time.Now().Add(-time.Hour), time.Now()
		w.follow(t.Context(), func(e KVEntry, failure error) bool {
			all, err = append(all, fmt.Sprint(e.Key, " ", e.Revision, " ", e.Deleted)), failure
			return err == nil && len(all) < n
		})
		return all, err
	})
	p.metadata(orders(1))
	corr, _ = p.subscribe()
	p.send(recordsFrame(corr, 0, 0, 2, keysBatch("gone", "late")))
	p.metadata(ordersEndingAt(2))
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 0, 2, keysBatch("gone", "late")))
	synctest.Wait()
	p.send(recordsFrame(corr, 0, 3, 4, keysBatch("stays")))
	return p, corr, func() []string { return wait(t, result).value }
}

func TestWatchReportsADeletionThatItHasMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, corr, entries := pausedWatch(t, 4)
		p.metadata(ordersEndingAt(4))
		p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 3, 5, keysBatch("stays", "-late")))
		p.send(recordsFrame(corr, 0, 4, 5, keysBatch("-late")))
		p.metadata(ordersEndingAt(5))
		synctest.Wait()
		p.send(recordsFrame(corr, 0, 5, 6, keysBatch("stays")))
		wantRecords(t, entries(), "stays 3 false", "late 4 true", "gone 0 true", "stays 5 false")
	})
}

func TestWatchKeepsAKeyThatChangesDuringTheListing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, corr, entries := pausedWatch(t, 3)
		p.metadata(ordersEndingAt(4))
		p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 3, 4, keysBatch("stays")))
		p.send(recordsFrame(corr, 0, 4, 5, keysBatch("gone")))
		p.metadata(ordersEndingAt(5))
		wantRecords(t, entries(), "stays 3 false", "gone 4 false", "late 1 true")
	})
}

func TestWatchContinuesIfItCannotListTheKeys(t *testing.T) {
	for _, unanswered := range []wire.Op{wire.OpMetadata, wire.OpFetch} {
		synctest.Test(t, func(t *testing.T) {
			p, corr, entries := pausedWatch(t, 3)
			if unanswered == wire.OpFetch {
				p.metadata(ordersEndingAt(4))
			}
			p.next(unanswered)
			time.Sleep(recheckTimeout + minPause/2)
			p.send(recordsFrame(corr, 0, 4, 5, keysBatch("late")))
			time.Sleep(minPause)
			p.metadata(ordersEndingAt(5))
			p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 3, 5, keysBatch("stays", "late")))
			p.metadata(ordersEndingAt(5))
			wantRecords(t, entries(), "stays 3 false", "late 4 false", "gone 0 true")
		})
	}
}

// A listing would get no answer here, and would delay the next entry.
func TestWatchListsOnlyAfterARemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, kv := kvNode(t, wire.FeatureBuckets)
		entries := make(chan string, 8)
		go func() {
			for e, err := range kv.Watch(t.Context()) {
				entries <- fmt.Sprint(e.Key, " ", e.Deleted, " ", err)
			}
		}()
		wantAtOnce := func(want string) {
			t.Helper()
			if synctest.Wait(); len(entries) != 1 || <-entries != want {
				t.Fatalf("the watch has not yielded exactly %q", want)
			}
		}
		p.metadata(orders(1))
		corr := p.nextSubscribe().Corr
		p.send(wire.AppendEmpty(nil, wire.OpOK, corr))
		state := wire.Removals{Stream: orders(1).ID, Revision: 7}
		p.send(state.AppendTo(nil, corr))
		p.send(recordsFrame(corr, 0, 1, 2, keysBatch("erased")))
		p.metadata(ordersEndingAt(2))
		p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 1, 2, keysBatch("erased")))
		wantAtOnce("erased false <nil>")

		time.Sleep(maxPause)
		state.LogStart = 1 // retention has taken no value
		p.send(state.AppendTo(nil, corr))
		p.send(recordsFrame(corr, 0, 2, 3, keysBatch("stays")))
		wantAtOnce("stays false <nil>")

		state.Revision++
		p.send(state.AppendTo(nil, corr))
		p.metadata(ordersEndingAt(3))
		p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 2, 3, keysBatch("stays")))
		p.metadata(ordersEndingAt(3))
		wantAtOnce("erased true <nil>")
	})
}

func TestValueExpiresByTheShorterOfTTLAndMaxAge(t *testing.T) {
	for _, test := range []struct{ ttl, maxAge, want time.Duration }{
		{0, time.Hour, time.Hour}, {time.Minute, 0, time.Minute}, {time.Minute, time.Hour, time.Minute}, {time.Hour, time.Minute, time.Minute},
	} {
		x := newExpiries()
		if !x.note("k", watchedValue{ttl: test.ttl}, test.maxAge) || x.all[0].deletion.Time.UnixMilli() != test.want.Milliseconds() {
			t.Errorf("%+v: %+v", test, x.all)
		}
	}
}
