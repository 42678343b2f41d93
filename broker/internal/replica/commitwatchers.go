package replica

import (
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/storage"
)

// CommitWatchers is a set of callbacks that run when the high watermark of a partition has risen. They belong to
// readers that wait at the end of the log.
type CommitWatchers struct {
	LedTerm atomic.Uint64 // the last term in which this node led the partition
	Count   atomic.Int32  // the number of callbacks
	mu      sync.Mutex
	next    uint64
	wakes   map[uint64]func()
}

// Add registers wake, until the caller calls stop.
func (f *CommitWatchers) Add(wake func()) (stop func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.wakes == nil {
		f.wakes = make(map[uint64]func())
	}
	f.next++
	id := f.next
	f.wakes[id] = wake
	f.Count.Add(1)
	return sync.OnceFunc(func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.wakes, id)
		f.Count.Add(-1)
	})
}

// lead is called when this node begins to lead the partition, before it takes records, and when it stops.
func (f *CommitWatchers) lead(leads bool, term storage.Term) {
	if leads {
		f.LedTerm.Store(uint64(term))
	}
}

// wake runs all callbacks. The goroutine of the state machine calls it after each commit.
func (f *CommitWatchers) wake() {
	if f.Count.Load() == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, wake := range f.wakes {
		wake()
	}
}
