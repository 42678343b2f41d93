package client

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/internal/record/keyorder"
	"github.com/tidewire/tidewire/proto/wire"
)

// Normally all records of a key are in the partition that its hash selects. Kafka clients use another hash, so after one
// has written to a KV bucket, a key may have records in several partitions: the keys are "scattered". This file reads and
// writes keys in such a bucket.

// keyVersion orders the records of a key, which may be in several partitions if Kafka clients write to the stream.
type keyVersion struct {
	keyorder.Version
	partition uint32
	deleted   bool
}

// placedEntry is an entry with its place in the stream.
type placedEntry struct {
	KVEntry
	keyVersion
}

// rank orders the partitions for a key. It decides between records of the key that were stored in the same millisecond.
// The partition that the key's hash selects has rank 0 (keyorder.Rank).
func (st *stream) rank(key []byte, partition uint32) uint32 {
	p, err := st.producer(st.name, key)
	if err != nil {
		return 0
	}
	return keyorder.Rank(partition, p.partition)
}

// revision returns the revision of a record: its offset, with the rank in the high bits, so that equal offsets in
// different partitions differ. It stays below 2^53, for readers of JSON.
func (st *stream) revision(key []byte, partition uint32, offset uint64) uint64 {
	return uint64(st.rank(key, partition))<<40 + offset
}

func (st *stream) versionOf(r *Record) keyVersion {
	v := keyVersion{
		Version:   keyorder.Version{Stored: r.stored, Rank: st.rank(r.Key, r.Partition), Offset: r.Offset},
		partition: r.Partition,
		deleted:   deletes(r),
	}
	if mark, _ := r.Header(deletedHeader); v.deleted && string(mark) == keyorder.Replaced {
		v.Stored = 0 // this tombstone only clears an outdated value (see putScattered), so it loses against other partitions
	}
	return v
}

// replaces reports whether v is newer than a version that was read before it.
func (v keyVersion) replaces(known keyVersion) bool {
	return v.partition == known.partition || v.Compare(known.Version) > 0
}

// scattered returns the stream if its keys are known to be scattered, and otherwise nil. Call check first.
func (kv *KV) scattered() *stream {
	if st := kv.checked.Load(); st != nil && st.scattered.Load() && !st.deleted.Load() {
		return st
	}
	return nil
}

// forget drops a stream that was deleted. Another one may have its name.
func (kv *KV) forget(st *stream) {
	kv.c.topology.forget(st.id)
	kv.checked.Store(nil)
}

// lookupsAtOnce is how many partitions one call asks at the same time.
const lookupsAtOnce = 16

// readAllPartitions returns up to n entries of a key from each partition, the oldest first. next is the producer for the
// key's next change: that of the partition with the newest entry, or with the error. It is nil if there is neither.
func (kv *KV) readAllPartitions(
	ctx context.Context, st *stream, key string, n uint32,
) (all []placedEntry, next *producer, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		asking sync.WaitGroup
		failed sync.Once
	)
	producers := *st.producers.Load()
	found := make([][]placedEntry, len(producers))
	for first := range min(lookupsAtOnce, len(producers)) {
		asking.Go(func() {
			for i := first; i < len(producers); i += lookupsAtOnce {
				var failure error
				found[i], failure = kv.pages(ctx, st, uint32(i), key, n)
				if failure != nil {
					failed.Do(func() {
						next = producers[i]
						err = failure
					})
					cancel()
					return
				}
			}
		})
	}
	asking.Wait()
	all = slices.Concat(found...)
	if err != nil || len(all) == 0 {
		return nil, next, err
	}
	for i := 1; i < len(all); i++ {
		if all[i].partition == all[i-1].partition { // a tombstone with keyorder.Replaced stays after its value
			all[i].Stored = max(all[i].Stored, all[i-1].Stored)
		}
	}
	slices.SortFunc(all, func(a, b placedEntry) int { return a.Compare(b.Version) })
	return all, producers[all[len(all)-1].partition], nil
}

// putScattered stores m after the newest record of its key. A tombstone also goes to the other partitions that have a
// value, for Kafka consumers that read only one of them.
func (kv *KV) putScattered(ctx context.Context, st *stream, m Message) (revision uint64, err error) {
	all, next, err := kv.readAllPartitions(ctx, st, string(m.Key), 1)
	if errors.Is(err, ErrUnknownStream) {
		kv.forget(st)
		return kv.publish(ctx, m)
	}
	if err != nil && !errors.Is(err, ErrDataLoss) { // a put makes the key usable again
		return 0, err
	}
	deleting := len(m.Value) == 0 && slices.ContainsFunc(m.Headers, func(h Header) bool { return h.Name == deletedHeader })
	for _, e := range all {
		if deleting && !e.Deleted && e.partition != next.partition {
			tombstone := Message{
				Subject: m.Subject,
				Key:     m.Key,
				Headers: []Header{{Name: deletedHeader, Value: []byte(keyorder.Replaced)}},
			}
			_, err := kv.putIn(ctx, st, tombstone, terms{
				key:    wire.KeyAt,
				offset: e.Offset,
				target: (*st.producers.Load())[e.partition],
			})
			refusal, refused := errors.AsType[*Error](err)
			changedMeanwhile := refused && refusal.Code == wire.CodeKeyChanged
			if err != nil && !changedMeanwhile {
				return 0, err
			}
		}
	}
	return kv.putIn(ctx, st, m, terms{target: next, id: wire.IDOf(m.ID)})
}

// putScatteredIf does what putIf does, for scattered keys. The node checks the condition in the partition with the
// key's newest record.
func (kv *KV) putScatteredIf(
	ctx context.Context, st *stream, m Message, checkNewest func(*KVEntry) error,
) (revision uint64, err error) {
	ifAbsent := terms{key: wire.KeyFree} // the condition to send if the key has no readable record
	// If another writer changes the key between the read and the publish, the node refuses the publish. Then read
	// again.
	for attempt := 0; ; attempt++ {
		all, next, err := kv.readAllPartitions(ctx, st, string(m.Key), 1)
		if err != nil {
			return 0, err
		}
		t := ifAbsent
		newest := (*KVEntry)(nil)
		if len(all) > 0 {
			e := &all[len(all)-1]
			t = terms{key: wire.KeyAt, offset: e.Offset, target: next}
			newest = &e.KVEntry
		}
		if err := checkNewest(newest); err != nil {
			return 0, err
		}
		revision, err := kv.putIn(ctx, st, m, t)
		refusal, refused := errors.AsType[*Error](err)
		if !refused || refusal.Code != wire.CodeKeyChanged {
			return revision, err
		}
		ifAbsent = terms{key: wire.KeyFree}
		if newest == nil && refusal.Value > 0 { // an erased record may be in the way
			ifAbsent = terms{key: wire.KeyAt, offset: refusal.Value - 1}
		}
		if err := kv.c.sleep(ctx, attempt, 0); err != nil {
			return 0, err
		}
	}
}

// putIn publishes m to the partition t.target, or to that of its key if that is nil, and returns its revision.
func (kv *KV) putIn(ctx context.Context, st *stream, m Message, t terms) (revision uint64, err error) {
	if t.target == nil {
		t.target, err = st.producer(kv.name, m.Key)
		if err != nil {
			return 0, err
		}
	}
	ack, err := kv.c.publishAndWait(ctx, &m, &t)
	if err != nil {
		return 0, err
	}
	return st.revision(m.Key, ack.Partition, ack.Offset), nil
}

// keyOrder drops the outdated records of a watch. Partitions arrive in any order, so a record may arrive after a newer
// one of the same key.
type keyOrder struct {
	stream *stream
	wanted func(key []byte) bool
	live   bool // the watch has read the current values, and now follows changes
	// recent, older: the newest version of each key; in a live watch, recent replaces older when it is full.
	recent, older map[string]keyVersion
}

// orderedKeys is how many of the last changed keys a live watch remembers at least.
const orderedKeys = 1 << 16

// forget makes the next record of a key count, whatever came before.
func (o *keyOrder) forget(key string) {
	delete(o.recent, key)
	delete(o.older, key)
}

// accepts reports whether a record is wanted, and is the newest of its key so far.
func (o *keyOrder) accepts(r *Record) bool {
	// With one partition, records arrive in order, so there is no need to remember versions.
	if wanted := o.wanted(r.Key); !wanted || len(*o.stream.producers.Load()) == 1 {
		return wanted
	}
	known, is := o.recent[string(r.Key)]
	if !is {
		known, is = o.older[string(r.Key)]
	}
	v := o.stream.versionOf(r)
	if is && !v.replaces(known) {
		return false
	}
	if o.live && len(o.recent) >= orderedKeys {
		o.older, o.recent = o.recent, make(map[string]keyVersion)
	}
	o.recent[string(r.Key)] = v
	return true
}
