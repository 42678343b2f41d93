package client

import (
	"context"
	"errors"
	"maps"
	"time"
)

// watchedValues holds the keys that a KV watch believes to have a value. A key can vanish without the watch receiving a
// tombstone, so the watch compares this set with a listing of the bucket, and yields the changes that it has missed.
type watchedValues map[string]watchedValue

// watchedValue identifies the record with a key's current value.
type watchedValue struct {
	revision     uint64
	partition    uint32
	offset       uint64
	stored       int64 // Unix ms
	ttl          time.Duration
	otherSubject bool // the record's subject is not the name of the bucket
}

func watchedValueOf(r *Record, revision uint64) watchedValue {
	v := watchedValue{
		revision:     revision,
		partition:    r.Partition,
		offset:       r.Offset,
		stored:       r.stored,
		otherSubject: r.Subject != r.Stream,
	}
	if r.raw != nil {
		v.ttl = time.Duration(r.raw.TTL()) * time.Millisecond
	}
	return v
}

// deletion returns the entry which says that the value is gone.
func (v watchedValue) deletion(key string, at time.Time) KVEntry {
	return KVEntry{Key: key, Revision: v.revision, Time: at, Deleted: true, Partition: v.partition}
}

// hasBelow reports whether a value lies below an offset of a partition.
func (w watchedValues) hasBelow(partition uint32, offset uint64) bool {
	for _, v := range w {
		if v.partition == partition && v.offset < offset {
			return true
		}
	}
	return false
}

// missedChange is a difference between a watch and a listing.
type missedChange struct {
	listed *keyVersion // the value that the watch lacks; nil if the key is gone
	record *Record     // the record of that value; nil until readValues, and if it is gone by then
}

// missedChanges has the differences by key.
type missedChanges map[string]missedChange

// differences lists the chosen keys of the bucket, and returns the keys that are gone, new or changed compared with w.
func (w watchedValues) differences(ctx context.Context, kv *KV, chosen keyChoice) (missedChanges, error) {
	listed, err := kv.liveKeys(ctx, chosen)
	if errors.Is(err, ErrUnsupported) { // the stream is not compacted
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	missed := make(missedChanges)
	for key, v := range w {
		if _, is := listed.keys[key]; !is && chosen.partition(v.partition) {
			missed[key] = missedChange{}
		}
	}
	for key, at := range listed.keys {
		if v, is := w[key]; !is || v.partition != at.partition || v.offset != at.Offset {
			missed[key] = missedChange{listed: new(at)}
		}
	}
	if listed.oneSubject {
		// The listing covers only records whose subject is the bucket's name, so it says nothing about the other keys.
		maps.DeleteFunc(missed, func(key string, _ missedChange) bool { return w[key].otherSubject })
	}
	return missed, nil
}

// partitionsWithValues returns where the values are that the watch lacks.
func (m missedChanges) partitionsWithValues() map[uint32]bool {
	partitions := make(map[uint32]bool)
	for _, change := range m {
		if change.listed != nil {
			partitions[change.listed.partition] = true
		}
	}
	return partitions
}

// readValues reads the values that the watch lacks, for example after its client got the permission for another subject.
func (m missedChanges) readValues(ctx context.Context, kv *KV) error {
	st, err := kv.stream(ctx)
	if err != nil {
		return err
	}
	chosen := keyChoice{
		key:       func(key []byte) bool { return m[string(key)].listed != nil },
		partition: scope{partitions: m.partitionsWithValues()}.has,
	}
	const keysOnly = false
	_, err = kv.list(ctx, st, chosen, keysOnly, func(r *Record, v keyVersion) {
		// The key may have changed since the first listing. Take only the version that was listed then.
		if change := m[string(r.Key)]; v == *change.listed {
			change.record = r
			m[string(r.Key)] = change
		}
	})
	return err
}
