package disk

import (
	"slices"
	"sync"
	"time"
)

const (
	syncsKept   = 32
	fewestSyncs = 5               // fewer syncs say little about a disk
	syncsMaxAge = 5 * time.Minute // older ones say little about the disk as it is now
)

// SyncTimes keeps how long the latest syncs of all logs took. It is safe for concurrent use.
type SyncTimes struct {
	mu     sync.Mutex
	next   int
	latest [syncsKept]syncTime
}

type syncTime struct {
	ended time.Time
	took  time.Duration
}

func (s *SyncTimes) add(ended time.Time, took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.latest[s.next] = syncTime{ended: ended, took: took}
	s.next = (s.next + 1) % syncsKept
}

// Last returns when the latest sync ended; zero if there was none.
func (s *SyncTimes) Last() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest[(s.next+syncsKept-1)%syncsKept].ended
}

// Median returns the median of the latest syncs, which a single slow one does not change. It is 0 if there were too few
// lately.
func (s *SyncTimes) Median(now time.Time) time.Duration {
	s.mu.Lock()
	latest := s.latest
	s.mu.Unlock()
	all := make([]time.Duration, 0, syncsKept)
	for _, one := range latest {
		if now.Sub(one.ended) <= syncsMaxAge {
			all = append(all, one.took)
		}
	}
	if len(all) < fewestSyncs {
		return 0
	}
	slices.Sort(all)
	return all[len(all)/2]
}
