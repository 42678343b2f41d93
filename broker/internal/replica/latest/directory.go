package latest

import (
	"crypto/sha256"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// DeletedHeader is the header of a record that deletes its key.
const DeletedHeader = wire.DeletedHeader

// digest is a 128-bit hash that identifies a key of any length. It is cryptographic, so a client cannot cause a
// collision.
type digest [16]byte

// KeyOf returns the name under which compaction keeps a record: its key, or its subject if it has no key. The other
// result is empty. So both are empty only for a record with the empty key.
func KeyOf(r *wire.Record) (key, subject []byte) {
	if r.HasKey() {
		return r.Key, nil
	}
	return nil, r.Subject
}

// digestOf returns the digest of what KeyOf returns.
func digestOf(key, subject []byte) (d digest) {
	var buf [256]byte
	b := append(buf[:0], 'k')
	if len(key) == 0 {
		b[0] = 's'
		key = subject
	}
	sum := sha256.Sum256(append(b, key...))
	copy(d[:], sum[:])
	return d
}

// Deletes reports whether a record deletes its key.
func Deletes(r *wire.Record) bool {
	return len(r.Value) == 0 && r.HasKey() && hasDeletedHeader(r)
}

// hasDeletedHeader reports whether a record has DeletedHeader.
func hasDeletedHeader(r *wire.Record) bool {
	for h := range r.Headers {
		if string(h.Name) == DeletedHeader {
			return true
		}
	}
	return false
}

// place packs the offset of a record and its flags: the offset is shifted left by one, and the lowest bit is set for a
// tombstone.
type place uint64

// unstripped marks the place of an expired value whose payload is still on disk. Hints never have this bit.
const unstripped place = 1 << 63

func placeOf(o storage.Offset, deletion bool) place {
	if deletion {
		return place(o)<<1 | 1
	}
	return place(o) << 1
}

func (p place) offset() storage.Offset { return storage.Offset(p &^ unstripped >> 1) }
func (p place) deletion() bool         { return p&1 != 0 }

// directory is the in-memory index of a compacted partition: for each key, the places of its newest records. It is safe
// for concurrent use.
type directory struct {
	keep    int                       // how many records of each key it keeps
	removed func(storage.Offset) bool // Config.Removed; may be nil

	unread atomic.Pointer[[]*storage.CorruptError] // the corrupt ranges whose keys are unknown; ascending

	mu     sync.RWMutex
	newest map[digest]place
	peak   int                // the most keys that newest has had
	start  storage.Offset     // trim has removed what is below it
	older  map[digest][]place // up to keep-1 places before the newest, ascending
}

func newDirectory(keep int) *directory {
	return &directory{keep: keep, newest: make(map[digest]place), older: make(map[digest][]place)}
}

func (d *directory) kept() int {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.keep
}

// setKeep changes how many records of each key the directory has.
func (d *directory) setKeep(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.keep = n
	for key, older := range d.older {
		// A key has len(older)+1 places, counting the newest. Trim only the keys that have more than n.
		if len(older) < n {
			continue
		}
		// Leave out removed records first, so that they take none of the n places from a live record.
		all := slices.DeleteFunc(append(slices.Clone(older), d.newest[key]), d.isRemoved)
		all = all[max(len(all)-n, 0):]
		if len(all) > 0 {
			d.newest[key] = all[len(all)-1]
		}
		delete(d.older, key)
		if len(all) > 1 {
			d.older[key] = all[:len(all)-1]
		}
	}
}

// isRemoved reports whether a record was removed. It then does not count among the newest ones of its key.
func (d *directory) isRemoved(p place) bool { return d.removed != nil && d.removed(p.offset()) }

// add adds a record. Records must be added in the order of their offsets.
func (d *directory) add(key digest, p place) {
	if d.isRemoved(p) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if before, ok := d.newest[key]; ok && d.keep > 1 {
		d.older[key] = d.appendOlder(d.older[key], before)
	}
	d.newest[key] = p
	d.peak = max(d.peak, len(d.newest))
}

// appendOlder adds the place that was the newest to the older ones. If these are full, it drops a removed record, or
// else the oldest.
func (d *directory) appendOlder(older []place, before place) []place {
	if len(older) == d.keep-1 {
		if d.isRemoved(before) {
			// The new place is itself the removed record to drop.
			return older
		}
		at := max(slices.IndexFunc(older, d.isRemoved), 0)
		older = slices.Delete(older, at, at+1)
	}
	return append(older, before)
}

// addUnread notes corrupt records whose keys cannot be added.
func (d *directory) addUnread(damage *storage.CorruptError) {
	all := append(d.unreadFrom(0), damage)
	d.unread.Store(&all)
}

// unreadFrom returns the corrupt ranges that addUnread has noted, and that end after an offset. It never waits.
func (d *directory) unreadFrom(o storage.Offset) []*storage.CorruptError {
	all := d.unread.Load()
	if all == nil {
		return nil
	}
	return (*all)[sort.Search(len(*all), func(i int) bool { return (*all)[i].End > o }):]
}

// get returns the places of a key's records, the newest first.
func (d *directory) get(key digest) []place {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.getLocked(key)
}

// tryGet does the same as get, but does not wait for a writer. ok is false if there is one.
func (d *directory) tryGet(key digest) (all []place, ok bool) {
	if !d.mu.TryRLock() {
		return nil, false
	}
	defer d.mu.RUnlock()
	return d.getLocked(key), true
}

// newestBelow reports whether no record of the key lies between the one at o and end, as far as the directory can tell.
func (d *directory) newestBelow(key digest, o, end storage.Offset) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	p, ok := d.newest[key]
	return !ok || p.offset() <= o || p.offset() >= end
}

// tryNewest returns the place of a key's newest record. ok is false if a writer is in the way.
func (d *directory) tryNewest(key digest) (p place, found, ok bool) {
	if !d.tryRLock() {
		return 0, false, false
	}
	defer d.mu.RUnlock()
	p, found = d.newest[key]
	return p, found, true
}

func (d *directory) tryRLock() bool {
	for range 8 { // a writer rarely takes longer than a few attempts
		if d.mu.TryRLock() {
			return true
		}
	}
	return false
}

func (d *directory) getLocked(key digest) []place {
	p, ok := d.newest[key]
	if !ok {
		return nil
	}
	all := []place{p}
	for i := len(d.older[key]) - 1; i >= 0; i-- {
		all = append(all, d.older[key][i])
	}
	return all
}

// verdict says what compaction does with a record.
type verdict uint8

const (
	keepRecord    verdict = iota // it is one of the newest of its key, or the directory does not know the key
	dropRecord                   // it is not one of the newest of its key
	dropTombstone                // it is a tombstone whose grace time is over
)

// verdictOn returns the verdict on the record of a key at the offset o. The grace time is over for tombstones below
// expired.
func (d *directory) verdictOn(key digest, o, expired storage.Offset) verdict {
	d.mu.RLock()
	defer d.mu.RUnlock()
	p, ok := d.newest[key]
	switch {
	case !ok || o > p.offset():
		// The directory has not seen this record, so it cannot tell that a newer one replaces it.
		return keepRecord
	case p.deletion() && p.offset() < expired:
		// The key was deleted, and the grace time is over. None of its records stays, whatever keep is.
		if o == p.offset() {
			return dropTombstone
		}
		return dropRecord
	case o == p.offset():
		return keepRecord
	}
	for _, q := range d.older[key] {
		if q.offset() == o {
			return keepRecord
		}
	}
	return dropRecord
}

// deleted reports whether the newest record of a key is a tombstone below an offset.
func (d *directory) deleted(key digest, below storage.Offset) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	p := d.newest[key]
	return p.deletion() && p.offset() < below
}

// forget removes a key's records up to its tombstone at the offset deletion, after the tombstone was dropped from the
// log.
func (d *directory) forget(key digest, deletion storage.Offset) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p, ok := d.newest[key]; ok && p.offset() <= deletion {
		delete(d.newest, key)
		delete(d.older, key)
		return
	}
	// The key was written again after the tombstone. Forget only its history up to the tombstone.
	all := d.older[key]
	for len(all) > 0 && all[0].offset() <= deletion {
		all = all[1:]
	}
	if len(all) == 0 {
		delete(d.older, key)
	} else {
		d.older[key] = all
	}
}

// expire notes that the record of a key at an offset counts as a tombstone from now on, if it is the newest one.
// payload says that its value is still on the disk.
func (d *directory) expire(key digest, o storage.Offset, payload bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p, ok := d.newest[key]; ok && p.offset() == o {
		const deletion = true
		p = placeOf(o, deletion)
		if payload {
			p |= unstripped
		}
		d.newest[key] = p
	}
}

// remove removes a record that was erased. An older record of the key may become the newest one.
func (d *directory) remove(key digest, o storage.Offset) {
	d.mu.Lock()
	defer d.mu.Unlock()
	older := d.older[key]
	if p, ok := d.newest[key]; ok && p.offset() == o {
		if len(older) == 0 {
			delete(d.newest, key)
			return
		}
		d.newest[key] = older[len(older)-1]
		older = older[:len(older)-1]
	} else {
		older = slices.DeleteFunc(older, func(p place) bool { return p.offset() == o })
	}
	d.older[key] = older
	if len(older) == 0 {
		delete(d.older, key)
	}
}

// trim forgets the keys whose newest record is below the log start.
func (d *directory) trim(start storage.Offset) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if start <= d.start {
		return
	}
	d.start = start
	for key, p := range d.newest {
		if p.offset() < start {
			delete(d.newest, key)
			delete(d.older, key)
		}
	}
}

// eachStep is how many keys a scan of the directory visits before it releases the lock to let writers in.
const eachStep = 1 << 12

// each calls visit for the places of every key, the newest first. Keys that change meanwhile are visited once, or not
// at all if they are new.
func (d *directory) each(visit func(newest place, older []place)) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	n := 0
	for key, p := range d.newest {
		visit(p, d.older[key])
		n++
		if n%eachStep == 0 {
			// Let a waiting writer in. Go allows a map to change between the steps of a range loop.
			d.mu.RUnlock()
			d.mu.RLock()
		}
	}
}

func (d *directory) size() int {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return len(d.newest)
}
