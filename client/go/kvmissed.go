package client

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	recheckAfter    = 12 * time.Hour   // half the time for which a bucket keeps a tombstone
	recheckPatience = 5 * time.Second  // how long a running watch delays its changes for a partition that does not answer
	recheckRetry    = 10 * time.Minute // after a comparison has failed
)

// watchedValues has the keys that have a value as far as a watch knows. Compaction can remove a tombstone before the
// watch reaches it: an old one while the watch reads the current values, and any after a day. A tombstone can also have
// another subject. So the watch compares its keys with those of the bucket.
type watchedValues struct {
	byKey     map[string]watchedValue
	compareAt time.Time // by the wall clock, which also runs while the machine sleeps
}

type watchedValue struct {
	revision  uint64
	partition uint32
}

func newWatchedValues() *watchedValues {
	return &watchedValues{byKey: make(map[string]watchedValue)}
}

// note takes each entry of the watch.
func (w *watchedValues) note(e KVEntry) {
	if e.Deleted {
		delete(w.byKey, e.Key)
	} else {
		w.byKey[e.Key] = watchedValue{e.Revision, e.Partition}
	}
}

func (w *watchedValues) compareAfter(d time.Duration) { w.compareAt = time.Now().Add(d).Round(0) }

func (w *watchedValues) due() bool { return time.Now().After(w.compareAt) }

// current reports whether the watch has had no entry of a key since missing returned its deletion.
func (w *watchedValues) current(deletion KVEntry) bool {
	value, is := w.byKey[deletion.Key]
	return is && value == watchedValue{deletion.Revision, deletion.Partition}
}

// missing returns a deletion for each key that a listing of the bucket lacks.
func (w *watchedValues) missing(ctx context.Context, kv *KV) (deletions []KVEntry, err error) {
	if len(w.byKey) == 0 {
		return nil, nil
	}
	listed, err := kv.liveKeys(ctx, func(key []byte) bool {
		_, watched := w.byKey[string(key)]
		return watched
	})
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeUnsupported { // the stream is not compacted
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for key, value := range w.byKey {
		if _, is := listed[key]; !is {
			deletions = append(deletions, KVEntry{Key: key, Revision: value.revision, Time: time.Now(), Deleted: true, Partition: value.partition})
		}
	}
	slices.SortFunc(deletions, func(a, b KVEntry) int { return strings.Compare(a.Key, b.Key) })
	return deletions, nil
}
