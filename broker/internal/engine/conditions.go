package engine

import (
	"crypto/sha256"
	"fmt"
	"hash/maphash"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/latest"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// A publish can have a condition on its key, such as "only if the key has no value", or IDs for deduplication. Raft
// checks both when it appends the batch. This file prepares what it needs for that.

// maxKeyIndexLag is how many records the key index of a partition may lag before a conditional publish makes it catch
// up. raft.Partition remembers the keys of a few more recent records than that.
const maxKeyIndexLag = 1 << 13

// keyLookupRetry is how long a client waits before it retries a conditional publish whose key the node has to look up.
const keyLookupRetry = 5 * time.Millisecond

// corruptKeyRetry is how long the client waits before it retries if records of the key may be corrupt.
const corruptKeyRetry = 100 * time.Millisecond

// keysOf returns what Raft needs to check conditional publishes: the hashes of the batch's keys, and for a conditional
// batch, the stored state of its key. It returns nil if the partition does not track keys. raw has the records of b.
// The result is valid until the next call.
func (p *Producer) keysOf(w *Workspace, b *wire.Batch, raw []byte, c *wire.Conditions) (*raft.Keys, error) {
	conditional := c != nil && c.Key != 0
	compacted := p.part.Latest() != nil
	switch {
	case conditional && !compacted:
		return nil, &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
			"stream %q keeps all records: only a stream that keeps the newest "+
				"records of each key can compare them", p.part.Stream().Name)}
	case !compacted, !conditional && !p.part.Raft.TracksKeys():
		return nil, nil
	}
	w.keys = raft.Keys{Records: w.keys.Records[:0], Scattered: conditional && p.part.Scattered()}
	it := b.Iterate(raw)
	for rec := (wire.Record{}); it.Next(&rec); {
		key, subject := latest.KeyOf(&rec)
		w.keys.Records = append(w.keys.Records, raft.Key{Hash: hashOfKey(key, subject), Deletes: latest.Deletes(&rec)})
		if !conditional {
			// An unconditional batch only reports its keys, because a later conditional one must see these writes.
			continue
		}
		stored, indexedBelow, damage, indexed := p.part.Latest().Find(key, subject)
		w.keys.Stored = stored
		w.keys.Known = indexedBelow
		if !indexed {
			p.engine.replicas.LearnKeys(p.part)
			return nil, &raft.UndecidedError{RetryAfter: keyLookupRetry}
		}
		// The stored state is uncertain if a newer record of the key may be among lost or corrupt records.
		w.keys.Lost = p.part.LostSince(stored.End)
		if w.keys.Lost == nil && damage != nil {
			w.keys.Lost = p.part.CheckKey(key, string(subject), damage)
			if w.keys.Lost == nil { // a repair may still bring them back
				return nil, &raft.UndecidedError{RetryAfter: corruptKeyRetry}
			}
		}
		if p.part.Raft.HighWatermark() > w.keys.Known+maxKeyIndexLag {
			p.engine.replicas.LearnKeys(p.part)
		}
	}
	return &w.keys, nil
}

// hashOfKey returns the hash of what latest.KeyOf returns.
func hashOfKey(key, subject []byte) uint64 {
	if len(key) > 0 {
		return maphash.Bytes(replica.KeySeed, key)
	}
	return ^maphash.Bytes(replica.KeySeed, subject) // inverted, so that it differs from a key with the same bytes
}

// scopeIDs returns the IDs under which the partition deduplicates the records of a batch: each client's ID, hashed with
// the subject. Otherwise a client that may publish to one subject could use up IDs of another one, and the records
// there would count as duplicates. raw has the records of b. The result is valid until the next call.
//
// NATS has one set of IDs for a stream. So with wholeStream, the IDs are hashed without a subject.
//
// All nodes must compute the same ids, because a new leader looks for those that others have stored.
func (w *Workspace) scopeIDs(b *wire.Batch, raw, ids []byte, wholeStream bool) []byte {
	w.ids = w.ids[:0]
	subject := b.Subject
	it := b.Iterate(raw)
	var rec wire.Record
	for ; len(ids) > 0; ids = ids[wire.IDBytes:] {
		if b.Mixed() && it.Next(&rec) {
			subject = rec.Subject
		}
		if wholeStream {
			subject = nil
		}
		id := wire.ID(ids)
		if id != (wire.ID{}) { // zero: the record has no ID
			w.hashInput = append(append(w.hashInput[:0], id[:]...), subject...)
			sum := sha256.Sum256(w.hashInput)
			id = wire.ID(sum[:])
		}
		w.ids = append(w.ids, id[:]...)
	}
	return w.ids
}
