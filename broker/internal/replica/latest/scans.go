package latest

import (
	"maps"
	"sync"
	"time"

	"github.com/tidewire/tidewire/storage"
)

const (
	scanPause   = 5 * time.Minute // a reader that has read nothing for so long has ended
	longestHold = 12 * time.Hour  // readers that follow each other do not keep tombstones for ever
	mostScans   = 1024
)

// scans has the readers that are on their way through the settled segments, such as a backup or a new watch. They may
// have read a value, so its tombstone stays until they have passed. A fetch has no session, so a reader is known only by
// the offset at which it continues.
type scans struct {
	mu      sync.Mutex
	at      map[storage.Offset]scan
	holding time.Time // since when they keep tombstones
}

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

func (s *scans) move(from, to, settled storage.Offset, now time.Time) {
	if from >= settled {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if was := s.at[from]; was.readers > 1 {
		s.at[from] = scan{was.readers - 1, was.read}
	} else {
		delete(s.at, from)
	}
	if to < settled && len(s.at) < mostScans {
		if s.at == nil {
			s.at = make(map[storage.Offset]scan)
		}
		s.at[to] = scan{s.at[to].readers + 1, now}
	}
}

// hold reports whether a reader still needs the tombstones below an offset.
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
