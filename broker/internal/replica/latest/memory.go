package latest

import (
	"maps"
	"math/bits"
	"sync"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// KeyBytes returns how much memory is charged for a key of which keep records are kept. It is the worst case: a full
// history, just after the hash tables have grown. Updates of a known key are never refused, so they must need no more.
func KeyBytes(keep int) int64 {
	const newest, older = 64, 112 // bytes of an entry in directory.newest and in directory.older
	if keep <= 1 {
		return newest
	}
	// The slice of the keep-1 older records has 8 bytes for each, and its capacity is a power of two.
	return newest + older + 8<<bits.Len(uint(keep-2))
}

// chargeLocked tells Config.Memory how the size of the directory has changed.
func (k *Keeper) chargeLocked() {
	var keys int64
	if k.dir != nil && !k.closed {
		keys = int64(k.dir.size())
	}
	bytes := keys * KeyBytes(k.cfg.Keep)
	k.cfg.Memory(bytes - k.charged)
	k.charged = bytes
	k.cfg.Subjects(k.names.estimate(keys))
}

// releaseMemory frees the memory of the keys that a pass has removed.
func (k *Keeper) releaseMemory() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.dir.shrink()
	k.chargeLocked()
}

// shrink copies the tables if most of their keys are gone, because a map never gets smaller.
func (d *directory) shrink() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.newest) < d.peak/2 {
		d.newest = maps.Collect(maps.All(d.newest))
		d.older = maps.Collect(maps.All(d.older))
		d.peak = len(d.newest)
	}
}

// Admission is the answer of Admit. The zero value admits the batch.
type Admission struct {
	Refused []uint32 // the indexes of the records with new keys for which there is no room
	Wait    bool     // the directory cannot decide yet, so the batch must be retried
	Advance bool     // the caller has to call Advance soon
}

// allowance lets a leader admit new keys near the memory limit, although its directory lags behind the log. The leader
// waits until the directory has reached a barrier, the end of the log at that time, and then counts the keys that it
// admits.
type allowance struct {
	mu      sync.Mutex
	term    storage.Term   // in which barrier was set; 0: it is not
	barrier storage.Offset // the directory has to get here before its answers count
	taken   int64          // new keys that were admitted after the barrier
}

// unreadRecords is how many records the directory may lack before Admit asks for Advance.
const unreadRecords = 1 << 13

// Admit decides whether the leader accepts a batch, whose records are in raw. room returns how many more keys the
// directory may have. The last admitted batch may exceed that. Tombstones and records of known keys need no room. Admit
// does not block, and decodes the records only near the limit.
func (k *Keeper) Admit(b *wire.Batch, raw []byte, room func() int64) Admission {
	view := k.current.Load()
	tail := k.part.Tail()
	keysLeft := room()
	if view == nil || view.restored != k.part.Restored() { // publishers do not wait for a large bucket to open
		return Admission{Wait: keysLeft <= 0, Advance: true}
	}
	unread := int64(tail - min(tail, view.at))
	admitted := Admission{Advance: unread > unreadRecords}
	a := &k.allowance
	var newKeys []uint32
	mayExceedLimit := unread+int64(b.Count) > keysLeft // if every unread record and every new one had a new key
	if mayExceedLimit {
		var ok bool
		newKeys, ok = view.dir.tryFindNewKeys(b.Iterate(raw))
		if len(newKeys) == 0 {
			return Admission{Wait: !ok}
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(newKeys) == 0 {
		a.term = 0 // far from the limit, so no barrier is needed
		return admitted
	}
	term := k.part.Group().Term()
	allowanceSpent := a.taken > 0 && a.taken >= keysLeft
	if a.term != term || allowanceSpent {
		a.term = term
		a.barrier = tail
		a.taken = 0
	}
	switch {
	case view.at < a.barrier:
		return Admission{Wait: true, Advance: true}
	case keysLeft <= 0:
		return Admission{Refused: newKeys}
	}
	a.taken += int64(len(newKeys))
	return Admission{Advance: true}
}

// tryFindNewKeys returns the indexes of the records that would add a key to the directory, except for tombstones. ok is
// false if a writer holds the lock.
func (d *directory) tryFindNewKeys(it wire.Iterator) (fresh []uint32, ok bool) {
	if !d.tryRLock() {
		return nil, false
	}
	defer d.mu.RUnlock()
	for rec := (wire.Record{}); it.Next(&rec); {
		if _, known := d.newest[digestOf(KeyOf(&rec))]; !known && !Deletes(&rec) {
			fresh = append(fresh, uint32(rec.OffsetDelta))
		}
	}
	return fresh, true
}
