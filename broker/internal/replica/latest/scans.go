package latest

import (
	"maps"
	"sync"
	"time"

	"github.com/tidewire/tidewire/storage"
)

const (
	scanPause   = 5 * time.Minute // a reader that has read nothing for this long has ended
	longestHold = 12 * time.Hour  // limits how long a series of readers can keep tombstones
	maxScans    = 1024
)

// scans tracks the readers that are reading through the settled segments, such as a backup or a new watch. Such a
// reader may have read a value, so its tombstone must stay until the reader has passed it. A fetch has no session, so a
// reader is known only by the offset at which it continues.
type scans struct {
	mu      sync.Mutex
	at      map[storage.Offset]scan
	holding time.Time // since when they keep tombstones
}

// scan counts the readers that continue at one offset, with the time of the last read.
type scan struct {
	readers int
	read    time.Time
}

// NoteRead says that a reader has got the records [from, to). Later tombstones stay while it continues. It may
// read the disk.
func (k *Keeper) NoteRead(from, to uint64) {
	settled := k.part.Log().Bounds().Settled
	k.scans.move(storage.Offset(from), storage.Offset(to), settled, time.Now())
	if storage.Offset(from) < settled {
		k.estimateDrops()
	}
}

// move notes that a reader has advanced from one offset to another. It forgets readers that have left the settled
// segments.
func (s *scans) move(from, to, settled storage.Offset, now time.Time) {
	if from >= settled {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if was := s.at[from]; was.readers > 1 {
		s.at[from] = scan{readers: was.readers - 1, read: was.read}
	} else {
		delete(s.at, from)
	}
	if to < settled && len(s.at) < maxScans {
		if s.at == nil {
			s.at = make(map[storage.Offset]scan)
		}
		s.at[to] = scan{readers: s.at[to].readers + 1, read: now}
	}
}

// hold reports whether a reader still needs the tombstones below an offset. After each longestHold it returns false for
// scanPause, so that compaction can drop them.
func (s *scans) hold(below storage.Offset, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.at, func(_ storage.Offset, one scan) bool { return now.Sub(one.read) > scanPause })
	for at := range s.at {
		if at < below {
			if s.holding.IsZero() {
				s.holding = now
			}
			return now.Sub(s.holding)%(longestHold+scanPause) < longestHold
		}
	}
	s.holding = time.Time{}
	return false
}
