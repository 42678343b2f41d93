package raft

import (
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A publish may have a condition on its key: that the key has no record, or that its newest record is at an offset.
// This file checks such conditions on the leader.

// maxRecentKeys is how many keys each of the two maps of recentKeys holds.
const maxRecentKeys = 1 << 15

// directoryWait is the least delay before a batch may be retried whose condition cannot be decided yet, because the
// caller's directory of keys lags behind.
const directoryWait = time.Millisecond

// Newest is the newest record of a key.
type Newest struct {
	End     storage.Offset // the offset after the record; 0 if there is none
	Deleted bool           // the record deletes the key
}

// Key is the key of a record.
type Key struct {
	Hash    uint64 // the same key must always have the same hash, as long as the process runs
	Deletes bool   // the record deletes the key
}

// Keys is what the caller tells the partition about the keys of a batch, so that it can check conditions on keys.
type Keys struct {
	Records []Key // the key of each record

	// Stored is the newest record of the key on which the batch has a condition. It takes all records below Known into
	// account, and perhaps later ones.
	Stored Newest
	Known  storage.Offset
	// Lost is set if a newer record than Stored may be lost below Known. It refuses the batch, unless the key has a
	// record from Known on.
	Lost error

	Scattered bool // other partitions may have records of the same keys
}

// recentKeys has the newest record of each key that this leader has accepted in its term. The caller's directory of
// keys only has records that are committed, and lags behind. Together they know all records.
//
// It is active only while publishers use conditions on keys, so that others do not pay for it. It has two halves. When
// the newer half is full, it becomes the older one, and the previous older half is forgotten.
type recentKeys struct {
	on           bool           // keys are being tracked
	asked        bool           // a condition was checked since the halves last changed
	from         storage.Offset // the older half begins at this offset
	middle       storage.Offset // the newer half begins at this offset
	older, newer map[uint64]Newest
}

// begin forgets all keys, and tracks those of the records from an offset on.
func (r *recentKeys) begin(from storage.Offset) {
	*r = recentKeys{on: true, from: from, middle: from, newer: make(map[uint64]Newest)}
}

// add notes the keys of a batch that was accepted.
func (r *recentKeys) add(keys *Keys, offset storage.Offset, count uint32) {
	// The publisher did not know yet that the keys are needed. The maps now have a gap, so tracking starts again after
	// this batch.
	if keys == nil || len(keys.Records) != int(count) {
		r.begin(offset + storage.Offset(count))
		return
	}
	if len(r.newer) >= maxRecentKeys {
		if !r.asked { // nobody uses conditions any more, so stop tracking
			*r = recentKeys{}
			return
		}
		*r = recentKeys{
			on:     true,
			from:   r.middle,
			middle: offset,
			older:  r.newer,
			newer:  make(map[uint64]Newest, maxRecentKeys),
		}
	}
	for i, k := range keys.Records {
		r.newer[k.Hash] = Newest{End: offset + storage.Offset(i) + 1, Deleted: k.Deletes}
	}
}

func (r *recentKeys) find(hash uint64) Newest {
	if n, ok := r.newer[hash]; ok {
		return n
	}
	return r.older[hash]
}

// TracksKeys reports whether Enqueue needs the keys of all batches. Otherwise only batches with a condition on their
// key need them.
func (p *Partition) TracksKeys() bool { return p.tracksKeys.Load() }

// addKeysLocked notes the keys of a batch that gets the next offset.
func (p *Partition) addKeysLocked(keys *Keys, count uint32) {
	if p.keys.on {
		p.keys.add(keys, p.tail, count)
		p.tracksKeys.Store(p.keys.on)
	}
}

// ForgetKeys must be called after newest records of keys were removed. From then on, conditions on keys depend on what
// the caller says.
func (p *Partition) ForgetKeys() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetKeysLocked()
}

// forgetKeysLocked stops tracking keys. That is necessary when this node begins or stops to lead: the records in flight
// may be lost, and others may get their offsets.
func (p *Partition) forgetKeysLocked() {
	p.keys = recentKeys{}
	p.tracksKeys.Store(false)
}

// keyConditionLocked checks a condition on the key of the batch's only record. Records in flight count as stored: if
// they are lost, so is the batch. If one of them is in the way, waits is true: the batch will be refused as soon as
// that record is committed.
func (p *Partition) keyConditionLocked(pend *Pending, c *wire.Conditions, keys *Keys) (waits bool, err error) {
	if keys == nil || len(keys.Records) != 1 {
		return false, rpc.Malformed("batch", "a condition on a key, and no key")
	}
	if c.OnlyHere && keys.Scattered {
		return false, &KeyError{Newest: keys.Stored}
	}
	if !p.keys.on {
		p.keys.begin(p.tail)
		p.tracksKeys.Store(true)
	}
	p.keys.asked = true
	// Neither the caller's directory nor recentKeys knows the records in [keys.Known, p.keys.from). Any of them may
	// have this key.
	if keys.Known < p.keys.from {
		return false, &UndecidedError{RetryAfter: max(directoryWait, p.retryAfterLocked())}
	}
	newest := keys.Stored
	if recent := p.keys.find(keys.Records[0].Hash); recent.End > newest.End {
		newest = recent
	}
	if keys.Lost != nil && newest.End <= keys.Known {
		return false, keys.Lost
	}
	if newest.End <= p.LogStart() {
		newest = Newest{} // retention has removed it
	}
	free := newest.End == 0 || newest.Deleted
	switch {
	case c.Key == wire.KeyFree && free:
		return false, nil
	case c.Key == wire.KeyAt && newest.End > 0 && uint64(newest.End-1) == c.Offset:
		return false, nil
	}
	refusal := &KeyError{Newest: newest}
	// The record in the way is committed, so the refusal is final. A record in flight may still be lost, so a refusal
	// because of it waits for its entry.
	if newest.End <= p.state.end {
		return false, refusal
	}
	o := p.holderLocked(newest.End)
	if o == nil {
		return false, &UndecidedError{RetryAfter: p.retryAfterLocked()}
	}
	if !p.cfg.Budget.take(batchOverhead) {
		return false, p.overloadedLocked()
	}
	o.charged += batchOverhead
	o.waiters = append(o.waiters, duplicate{pending: pend, refusal: refusal})
	return true, nil
}

// holderLocked returns the entry that is queued or in flight and has the record before end.
func (p *Partition) holderLocked(end storage.Offset) *outgoing {
	for _, entries := range [][]*outgoing{p.inFlight, p.full, {p.open}} {
		for _, o := range entries {
			if o != nil && o.end >= end {
				return o
			}
		}
	}
	return nil
}
