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
// watch reaches it: an old one while the watch reads the current values, and any after a day. A tombstone or a newer
// value can also have another subject. So the watch compares its keys with those of the bucket.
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

// missedChange is an entry that the subscription of a watch will not bring.
type missedChange struct {
	KVEntry
	record   *Record // nil if the key is gone
	replaces watchedValue
}

// current reports whether the watch has had no entry of a key since missing returned its change.
func (w *watchedValues) current(change missedChange) bool {
	value, is := w.byKey[change.Key]
	return is && value == change.replaces
}

// missing returns a deletion for each key that a listing of the bucket lacks, and the newer values with other subjects.
func (w *watchedValues) missing(ctx context.Context, kv *KV) (changes []missedChange, err error) {
	if len(w.byKey) == 0 {
		return nil, nil
	}
	listed, err := kv.liveKeys(ctx, func(key []byte) bool {
		_, watched := w.byKey[string(key)]
		return watched
	}, len(w.byKey))
	if e, ok := errors.AsType[*Error](err); ok && e.Code == wire.CodeUnsupported { // the stream is not compacted
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	st, err := kv.stream(ctx)
	if err != nil {
		return nil, err
	}
	replaced := make(map[string]int) // index in changes; it stays a deletion if the new value expires before it is read
	for key, value := range w.byKey {
		if v, is := listed[key]; is {
			if !v.otherSubject || st.revision([]byte(key), v.partition, v.Offset) == value.revision {
				continue
			}
			replaced[key] = len(changes)
		}
		deletion := KVEntry{Key: key, Revision: value.revision, Time: time.Now(), Deleted: true, Partition: value.partition}
		changes = append(changes, missedChange{KVEntry: deletion, replaces: value})
	}
	if len(replaced) > 0 {
		err = kv.listOtherSubjects(ctx, st, wire.Fetch{}, func(r *Record, v keyVersion) {
			if i, is := replaced[string(r.Key)]; is && v.replaces(listed[string(r.Key)]) {
				changes[i].KVEntry, changes[i].record = st.entryOf(r), r
			}
		})
		if err != nil {
			return nil, err
		}
	}
	slices.SortFunc(changes, func(a, b missedChange) int { return strings.Compare(a.Key, b.Key) })
	return changes, nil
}
