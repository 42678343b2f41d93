package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

var (
	// ErrUnknownKey is the error of KV.Get if the key has no value.
	ErrUnknownKey = errors.New("tidewire: the key has no value")
	// ErrKeyChanged is the error of KV.Create if the key has a value, and of KV.Update if it has another revision.
	// Nothing is stored.
	ErrKeyChanged = errors.New("tidewire: the key has changed")
)

// KV stores the current value of each key in a stream. All methods are safe for concurrent use.
//
// Each change is a record. Its subject is the name of the stream, and its offset is the revision of the key. So other
// applications can read the changes with Subscribe or with a Consumer. A record with another subject of the stream
// changes its key too. Get needs the permission to read all these subjects. Keys and Watch need it for the name, and
// leave out the keys whose newest record the client may not read.
//
// Kafka clients choose other partitions for keys. After one has written to a stream with several partitions, each call
// asks all of them. The record that was stored last counts, and a change goes to the partition of that record. There, a
// revision is not the offset, and it can fall if the key moves again.
type KV struct {
	c             *Client
	name          string
	marksCaughtUp bool                   // see MarkCaughtUp
	checked       atomic.Pointer[stream] // the stream that is known to keep the newest records of each key
}

// KVEntry is one value of a key, or its deletion.
type KVEntry struct {
	Key      string
	Value    []byte
	Revision uint64 // grows with each change of the key, but not by one; see KV for keys of Kafka clients
	Time     time.Time
	Deleted  bool // the key was deleted, and has no value

	Partition uint32 // the partition that stores this entry

	// CaughtUp marks the end of the current values in a watch; see KV.MarkCaughtUp. The other fields are then empty.
	CaughtUp bool
}

// KV returns the KV bucket in the stream with this name. It asks no node. Create the stream with CreateStream and
// KeepLatest, which says how many values of each key History returns:
//
//	_, err := c.CreateStream(ctx, client.StreamConfig{Name: "users", KeepLatest: 1})
//	users := c.KV("users")
//	revision, err := users.Put(ctx, "4711", value)
func (c *Client) KV(stream string) *KV { return &KV{c: c, name: stream} }

// deletedHeader is the header of a record that deletes its key.
const deletedHeader = wire.DeletedHeader

// Get returns the current value of a key. If there is none, the error is ErrUnknownKey. It sees every change that was
// acknowledged before the call, to whichever client.
func (kv *KV) Get(ctx context.Context, key string) (KVEntry, error) {
	newest, err := kv.newest(ctx, key)
	switch {
	case err != nil:
		return KVEntry{}, err
	case newest == nil || newest.Deleted:
		return KVEntry{}, fmt.Errorf("%w: %q", ErrUnknownKey, key)
	}
	return *newest, nil
}

// History returns the newest values of a key, the oldest first, with its deletions. The stream keeps as many as its
// KeepLatest says. If the key was never used, there are none.
func (kv *KV) History(ctx context.Context, key string) ([]KVEntry, error) {
	return kv.last(ctx, key, wire.MaxKeepLatest)
}

// PutOption changes how a value is stored.
type PutOption func(*Message)

// TTL has the key lose its value after that time, for example because it is a cache or a lock.
func TTL(d time.Duration) PutOption { return func(m *Message) { m.TTL = d } }

func (kv *KV) message(key string, value []byte, options []PutOption) Message {
	m := Message{Subject: kv.name, Key: []byte(key), Value: value}
	for _, set := range options {
		set(&m)
	}
	return m
}

// Put stores a value, whatever the key had before, and returns its revision.
func (kv *KV) Put(ctx context.Context, key string, value []byte, options ...PutOption) (revision uint64, err error) {
	return kv.publish(ctx, kv.message(key, value, options))
}

// Delete deletes the value of a key. It is no error if there is none. The stream forgets the key after a day.
func (kv *KV) Delete(ctx context.Context, key string) error {
	if st := kv.checked.Load(); st != nil && !st.scattered.Load() && len(*st.producers.Load()) > 1 {
		if err := kv.probe(ctx, key); err != nil { // a Kafka client may have written since
			return err
		}
	}
	_, err := kv.publish(ctx, Message{Subject: kv.name, Key: []byte(key), Headers: []Header{{Name: deletedHeader}}})
	return err
}

func (kv *KV) publish(ctx context.Context, m Message) (revision uint64, err error) {
	if err := kv.check(ctx, string(m.Key)); err != nil {
		return 0, err
	}
	if st := kv.scattered(); st != nil {
		return kv.putScattered(ctx, st, m)
	}
	ack, err := kv.c.Publish(ctx, m)
	return ack.Offset, err
}

// Create stores the first value of a key, and returns its revision. If the key has a value, the error is ErrKeyChanged.
// If several applications create the same key, one of them succeeds.
//
// After ErrUnknownOutcome, the value may or may not be stored. Get tells.
func (kv *KV) Create(ctx context.Context, key string, value []byte, options ...PutOption) (revision uint64, err error) {
	return kv.putIf(ctx, kv.message(key, value, options), terms{key: wire.KeyFree}, func(newest *KVEntry) error {
		if newest == nil || newest.Deleted {
			return nil
		}
		return fmt.Errorf("%w: %q has a value, with revision %d", ErrKeyChanged, key, newest.Revision)
	})
}

// Update stores a value if the last change of the key has this revision, and returns the new revision. Otherwise the
// error is ErrKeyChanged. So an application can read a value, change it, and store it, without losing what others have
// stored meanwhile.
//
// After ErrUnknownOutcome, the value may or may not be stored. Get tells.
func (kv *KV) Update(
	ctx context.Context, key string, value []byte, revision uint64, options ...PutOption,
) (next uint64, err error) {
	return kv.putIf(ctx, kv.message(key, value, options), terms{key: wire.KeyAt, offset: revision},
		func(newest *KVEntry) error {
			switch {
			case newest == nil:
				return fmt.Errorf("%w: %q has no value, so its revision is not %d", ErrKeyChanged, key, revision)
			case newest.Revision != revision:
				return fmt.Errorf("%w: %q has revision %d, not %d", ErrKeyChanged, key, newest.Revision, revision)
			}
			return nil
		})
}

// putIf stores a value if the newest record of its key meets a condition. The condition comes in two forms: given is
// for the node to check, and checkNewest is the client's own check, which returns the error for the caller.
func (kv *KV) putIf(
	ctx context.Context, m Message, given terms, checkNewest func(newest *KVEntry) error,
) (revision uint64, err error) {
	if err := kv.check(ctx, string(m.Key)); err != nil {
		return 0, err
	}
	t := given
	for attempt := 0; ; attempt++ {
		if st := kv.scattered(); st != nil {
			if revision, err := kv.putScatteredIf(ctx, st, m, checkNewest); !errors.Is(err, ErrUnknownStream) {
				return revision, err
			}
			kv.forget(st)
			return kv.putIf(ctx, m, given, checkNewest)
		}
		t.onlyHere = true
		ack, err := kv.c.publishAndWait(ctx, &m, &t)
		refusal, refused := errors.AsType[*Error](err)
		if !refused || refusal.Code != wire.CodeKeyChanged {
			return ack.Offset, err
		}
		newest, err := kv.newest(ctx, string(m.Key))
		if err != nil {
			return 0, err
		}
		if err := checkNewest(newest); err != nil {
			return 0, err
		}
		// The condition holds, but the node has refused: its newest record has expired or was replaced since, or it was a
		// leader that lacks the newest records. Try again, conditional on the record that the node has named.
		t = terms{key: wire.KeyFree}
		if refusal.Value > 0 {
			t = terms{key: wire.KeyAt, offset: refusal.Value - 1}
		}
		if attempt > 0 {
			if err := kv.c.sleep(ctx, attempt, 0); err != nil {
				return 0, err
			}
		}
	}
}

// newest returns the newest entry of a key, or nil if there is none.
func (kv *KV) newest(ctx context.Context, key string) (newest *KVEntry, err error) {
	all, err := kv.last(ctx, key, 1)
	if len(all) > 0 {
		newest = &all[len(all)-1]
	}
	return newest, err
}

// last returns up to n of the newest entries of a key.
func (kv *KV) last(ctx context.Context, key string, n uint32) (all []KVEntry, err error) {
	if key == "" {
		return nil, &Error{Code: wire.CodeBadName, Message: "the key is empty"}
	}
	for again := false; ; again = true {
		st, err := kv.stream(ctx)
		if err != nil {
			return nil, err
		}
		p, err := st.producer(kv.name, []byte(key))
		if err != nil {
			return nil, err
		}
		var found []placedEntry
		if !st.scattered.Load() {
			found, err = kv.pages(ctx, st, p.partition, key, n)
		}
		if st.scattered.Load() { // that answer may have said so
			found, _, err = kv.readAllPartitions(ctx, st, key, n)
		}
		if errors.Is(err, ErrUnknownStream) && !again { // another stream may have the name now
			kv.c.topology.forget(st.id)
			continue
		}
		for _, e := range found[max(len(found)-int(n), 0):] {
			all = append(all, e.KVEntry)
		}
		return all, err
	}
}

// pages reads up to n entries of a key in one partition. If they do not fit into a frame, the node sends the newest first.
func (kv *KV) pages(
	ctx context.Context, st *stream, partition uint32, key string, n uint32,
) (all []placedEntry, err error) {
	m := wire.Fetch{Stream: st.id, Partition: partition, Read: wire.ReadLinearizable, Latest: n, Key: key}
	for {
		got, err := kv.c.read(ctx, st, &m)
		if err != nil {
			return nil, err
		}
		kv.checked.Store(st)
		if got.scattered {
			st.scattered.Store(true)
		}
		records, err := got.decode(st, 0)
		if err != nil {
			return nil, err
		}
		var page []placedEntry
		var size int64
		for i := range records.Records {
			r := &records.Records[i]
			page = append(page, placedEntry{KVEntry: st.entryOf(r), keyVersion: st.versionOf(r)})
			size += int64(len(r.Value))
		}
		if err := link.TakePage(ctx, size); err != nil {
			return nil, err
		}
		all = append(page, all...)
		if got.First == 0 || len(page) == 0 || len(all) >= int(m.Latest) {
			return all, nil
		}
		if m.Below > 0 && got.First >= m.Below {
			return nil, protocolError("the records of a key below offset %d begin at %d", m.Below, got.First)
		}
		m.Below = got.First
	}
}

// stream returns the stream, which must have the records whose subject is its name.
func (kv *KV) stream(ctx context.Context) (*stream, error) {
	st, err := kv.c.streamByName(ctx, kv.name)
	if err == nil && !kv.c.topology.captures(st, kv.name) {
		return nil, &Error{
			Code:    wire.CodeUnsupported,
			Message: fmt.Sprintf("stream %s does not capture the subject %s, which a KV bucket needs", kv.name, kv.name),
		}
	}
	return st, err
}

// check returns an error if the key is empty, or if the stream does not keep the newest records of each key. Only the
// first call asks a node.
func (kv *KV) check(ctx context.Context, key string) error {
	if key != "" {
		if st, err := kv.stream(ctx); err != nil || st == kv.checked.Load() {
			return err
		}
	}
	return kv.probe(ctx, key)
}

// probe reads a key, to learn whether the stream is a bucket and whether its keys are scattered.
func (kv *KV) probe(ctx context.Context, key string) error {
	_, err := kv.last(ctx, key, 1)
	if errors.Is(err, ErrDataLoss) { // it is a bucket, and a put makes the key usable again
		return nil
	}
	return err
}

// Keys returns all keys that have a value, in order. The nodes send no values and no older records.
func (kv *KV) Keys(ctx context.Context) ([]string, error) {
	listed, err := kv.liveKeys(ctx, allKeys)
	return slices.Sorted(maps.Keys(listed.keys)), err
}

// Watch yields the current value of each key, in the order of the keys, and then every change, until ctx ends. If keys
// are given, it yields only these. It first reads the whole stream, and keeps the values in memory until it has yielded
// them. Their keys stay in memory.
//
// An empty slice of keys is the same as none, and matches all keys. For a list that may be empty, use WatchKeys.
//
// To learn where the current values end, use MarkCaughtUp.
//
// If the TTL of a value ends, Watch yields a deletion with the revision of that value, a moment later. It does the same
// within seconds for a key that is gone without a tombstone, as after an erasure, a purge or a pause of a day. To find
// such keys, it lists the partition when the node reports a removal. If that gets no answer for 5 seconds, it logs a
// warning, continues, and tries again.
//
// The errors are those of Subscription.All, except for deleted records. If one comes before the current values, it is
// the last.
func (kv *KV) Watch(ctx context.Context, keys ...string) iter.Seq2[KVEntry, error] {
	if len(keys) > 0 {
		return kv.WatchKeys(ctx, keys)
	}
	return kv.watch(ctx, func(key []byte) bool { return len(key) > 0 })
}

// MarkCaughtUp returns the same bucket, but its Watch and WatchKeys yield one entry with CaughtUp between the current
// values and the changes. They do so also if the bucket is empty.
//
//	for e, err := range users.MarkCaughtUp().Watch(ctx) { … }
func (kv *KV) MarkCaughtUp() *KV { return &KV{c: kv.c, name: kv.name, marksCaughtUp: true} }

// WatchKeys is Watch for exactly these keys. Without keys it yields no entry.
func (kv *KV) WatchKeys(ctx context.Context, keys []string) iter.Seq2[KVEntry, error] {
	return kv.watch(ctx, func(key []byte) bool { return len(key) > 0 && slices.Contains(keys, string(key)) })
}

func (kv *KV) watch(ctx context.Context, wanted func(key []byte) bool) iter.Seq2[KVEntry, error] {
	return func(yield func(KVEntry, error) bool) {
		st, sub, err := kv.subscribe(ctx)
		if err != nil {
			yield(KVEntry{}, err)
			return
		}
		defer sub.Close()
		w := newWatcher(kv, st, sub, wanted)
		present, err := w.currentValues(ctx)
		if err != nil {
			yield(KVEntry{}, err)
			return
		}
		for _, key := range slices.Sorted(maps.Keys(present)) {
			if !yield(present[key], nil) {
				return
			}
		}
		if !kv.marksCaughtUp || yield(KVEntry{CaughtUp: true}, nil) {
			w.follow(ctx, yield)
		}
	}
}

func (kv *KV) subscribe(ctx context.Context) (*stream, *Subscription, error) {
	st, err := kv.stream(ctx)
	if err != nil {
		return nil, nil, err
	}
	sub, err := kv.c.Subscribe(ctx, kv.name, FromFirst(), bucketOption{})
	return st, sub, err
}

func (st *stream) entryOf(r *Record) KVEntry {
	return KVEntry{
		Key:       string(r.Key),
		Value:     bytes.Clone(r.Value),
		Revision:  st.revision(r.Key, r.Partition, r.Offset),
		Time:      r.Time(),
		Deleted:   deletes(r),
		Partition: r.Partition,
	}
}

// deletes reports whether a record deletes its key.
func deletes(r *Record) bool {
	_, marked := r.Header(deletedHeader)
	return marked && len(r.Value) == 0
}
