package latest

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/storage"
)

// drops remembers which tombstones compaction has dropped, so that readers which needed them can be told.
type drops struct {
	estimating sync.Mutex    // held during estimateDrops
	estimated  atomic.Uint64 // tells which copy of the log was estimated: raft.Partition.Restored plus 1; 0: none

	mu  sync.Mutex
	all []drop // none covers another one; see drop.covers
}

// drop says that tombstones below end were dropped, and that the values which they deleted were gone by the time at.
type drop struct {
	at  time.Time
	end storage.Offset
}

// covers reports whether each reader that other affects is also affected by d.
func (d drop) covers(other drop) bool { return d.end >= other.end && !d.at.Before(other.at) }

// note adds a drop, unless a known one covers it.
func (ds *drops) note(d drop) {
	ds.mu.Lock()
	defer ds.mu.Unlock()
	if !slices.ContainsFunc(ds.all, func(known drop) bool { return known.covers(d) }) {
		ds.all = append(slices.DeleteFunc(ds.all, d.covers), d)
	}
}

// DroppedSince returns the offset after the last tombstone that was dropped after a time of Config.Clock, or 0. A
// reader that began before that time, and is below that offset, may keep a deleted key. One that began later has not
// seen the values of these tombstones. Call it after the read and NoteRead. It does not block.
func (k *Keeper) DroppedSince(since time.Time) (end uint64) {
	k.drops.mu.Lock()
	defer k.drops.mu.Unlock()
	for _, d := range k.drops.all {
		if d.at.After(since) {
			end = max(end, uint64(d.end))
		}
	}
	return end
}

// estimateDrops notes what may have been dropped before the Keeper began, or by the replica from which the log was
// copied. No file records that, so each gap that is older than the grace time counts.
func (k *Keeper) estimateDrops() {
	generation := k.part.Restored() + 1
	if k.drops.estimated.Load() == generation {
		return
	}
	k.drops.estimating.Lock()
	defer k.drops.estimating.Unlock()
	if k.drops.estimated.Load() == generation {
		return
	}
	if end := k.lastOldGap(); end > 0 {
		// A reader that began within scanPause has kept the tombstones that it needs.
		k.drops.note(drop{at: k.cfg.Clock().Add(-scanPause), end: end})
	}
	k.drops.estimated.Store(generation)
}

// lastOldGap returns the end of the last gap in the offsets of compacted segments that is older than the grace time, or
// 0. Only such a gap can be a dropped tombstone.
func (k *Keeper) lastOldGap() storage.Offset {
	log := k.part.Log()
	segments := slices.DeleteFunc(log.Settled(), func(s storage.SettledSegment) bool { return !s.Compacted })
	graceBegins := k.part.LastTime() - k.cfg.Grace.Milliseconds()
	if len(segments) == 0 {
		return 0
	}
	youngFrom, err := log.FindTime(graceBegins)
	if err != nil {
		youngFrom = segments[len(segments)-1].End
	}
	youngFrom = max(youngFrom, k.part.AgedBelow(k.cfg.Grace))
	// A restored stream has records from before its creation.
	hasOld := func(s storage.SettledSegment) bool { return s.LastRecord > 0 && s.LastRecord < graceBegins }
	if k.cfg.Created >= graceBegins && !slices.ContainsFunc(segments, hasOld) {
		return 0
	}
	for _, s := range slices.Backward(segments) {
		if s.Base >= youngFrom {
			continue
		}
		if end := k.lastGap(s, min(s.End, youngFrom)); end > 0 {
			return end
		}
	}
	return 0
}

// lastGap returns the end of the last gap below limit in a segment's offsets, or 0. It reads the hints, and returns
// limit if they cannot be read.
func (k *Keeper) lastGap(s storage.SettledSegment, limit storage.Offset) (end storage.Offset) {
	next := s.Base
	passTo := func(offset storage.Offset) {
		if next < min(offset, limit) {
			end = min(offset, limit)
		}
		next = offset + 1
	}
	hints, err := k.part.Log().Hints(s.ID)
	if err == nil {
		_, err = readHints(hints, s.Base, s.End, func(_ digest, p place) { passTo(p.offset()) })
	}
	if err != nil {
		return limit
	}
	passTo(s.End)
	return end
}
