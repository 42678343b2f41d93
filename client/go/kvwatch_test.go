package client

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// keysBatch encodes a value of each key, or a tombstone if it has the prefix "-".
func keysBatch(keys ...string) []byte {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for _, key := range keys {
		var headers []wire.Header
		key, deleted := strings.CutPrefix(key, "-")
		if deleted {
			headers = []wire.Header{{Name: []byte(deletedHeader)}}
		}
		if err := b.Append("orders", []byte(key), nil, headers, 1000); err != nil {
			panic(err)
		}
	}
	return b.Finish(0, false)
}

// The tombstone of "gone" had offset 1. The node removes it after it has sent the value.
func TestWatchLeavesOutAKeyWhoseTombstoneIsGone(t *testing.T) {
	p, kv := kvNode(t, wire.FeatureLatest|wire.FeatureNewest)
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
	if got := wait(t, first); got.err != nil || got.value.Key != "stays" {
		t.Fatalf("the first entry is %+v", got)
	}
}

func TestWatchReportsADeletionThatItHasMissed(t *testing.T) {
	p, kv := kvNode(t, wire.FeatureLatest|wire.FeatureNewest)
	entries := async(func() (all []string, err error) {
		st, sub, err := kv.subscribe(t.Context())
		if err != nil {
			return nil, err
		}
		defer sub.Close()
		w := newWatcher(kv, st, sub, func(*Record) bool { return true })
		if _, err := w.present(t.Context()); err != nil {
			return nil, err
		}
		w.values.caughtUp = time.Now().Add(-25 * time.Hour) // the application pauses
		w.follow(t.Context(), func(e KVEntry, failure error) bool {
			all, err = append(all, fmt.Sprint(e.Key, " ", e.Revision, " ", e.Deleted)), failure
			return err == nil && len(all) < 3
		})
		return all, err
	})
	p.metadata(orders(1))
	corr, _ := p.subscribe()
	p.send(recordsFrame(corr, 0, 0, 2, keysBatch("gone", "late")))
	p.metadata(ordersEndingAt(2))
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 0, 2, keysBatch("gone", "late")))
	p.send(recordsFrame(corr, 0, 3, 4, keysBatch("stays")))
	p.metadata(ordersEndingAt(4))
	p.send(recordsFrame(p.next(wire.OpFetch).Corr, 0, 3, 5, keysBatch("stays", "-late")))
	p.send(recordsFrame(corr, 0, 4, 5, keysBatch("-late")))
	wantRecords(t, wait(t, entries).value, "stays 3 false", "gone 0 true", "late 4 true")
}
