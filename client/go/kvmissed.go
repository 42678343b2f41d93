package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// recheckAfter is half the time for which a bucket keeps a tombstone.
const recheckAfter = 12 * time.Hour

// watchedValues has the keys that have a value as far as a watch knows. Compaction can remove a tombstone before the
// watch reaches it: an old one while the watch reads the current values, and any after a day. A tombstone can also have
// another subject. So the watch compares its keys with those of the bucket.
type watchedValues struct {
	byKey    map[string]watchedValue
	next     map[uint32]uint64 // by partition: the offset after the last record
	caughtUp time.Time         // by the wall clock, which also runs while the machine sleeps
}

type watchedValue struct {
	revision  uint64
	partition uint32
}

func newWatchedValues() *watchedValues {
	return &watchedValues{byKey: make(map[string]watchedValue), next: make(map[uint32]uint64), caughtUp: time.Now().Round(0)}
}

// pass takes each record of the subscription.
func (w *watchedValues) pass(r *Record) {
	w.next[r.Partition] = r.Offset + 1
}

// note takes each entry of the watch.
func (w *watchedValues) note(e KVEntry) {
	if e.Deleted {
		delete(w.byKey, e.Key)
	} else {
		w.byKey[e.Key] = watchedValue{e.Revision, e.Partition}
	}
}

func (w *watchedValues) due() bool { return time.Since(w.caughtUp) > recheckAfter }

// missed returns a deletion for each key that has no value in the bucket, unless its tombstone is still to come.
func (w *watchedValues) missed(ctx context.Context, kv *KV, st *stream) (deletions []KVEntry, err error) {
	if len(w.byKey) == 0 {
		return nil, nil
	}
	listed, err := kv.versionsIn(ctx, st)
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeUnsupported { // the stream is not compacted
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for key, value := range w.byKey {
		if v, is := listed[key]; !is || v.deleted && v.Offset < w.next[v.partition] {
			deletions = append(deletions, KVEntry{Key: key, Revision: value.revision, Time: time.Now(), Deleted: true, Partition: value.partition})
		}
	}
	slices.SortFunc(deletions, func(a, b KVEntry) int { return strings.Compare(a.Key, b.Key) })
	return deletions, nil
}
