package disk

import (
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/storage"
)

// Stalls measures for how long writes and syncs wait while the disk completes no sync. A busy disk completes some, so a
// long queue is no stall. It is safe for concurrent use.
type Stalls struct {
	mu      sync.Mutex
	running int           // writes and syncs in progress
	since   time.Time     // when the current stall began
	lost    time.Duration // the sum of health.StallLoss over the stalls that have ended
}

// Read returns the length of the current stall, and the total time lost to stalls: the fields Stall and Stalled of a
// health.Sample.
func (s *Stalls) Read() (stall, stalled time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running > 0 {
		stall = time.Since(s.since)
	}
	return stall, s.lost + health.StallLoss(stall)
}

// begin notes that a write or sync starts.
func (s *Stalls) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running++
	if s.running == 1 {
		s.since = time.Now()
	}
}

// The arguments of Stalls.end.
const (
	afterWrite = false
	afterSync  = true
)

// end notes that a write or sync has returned. Only a sync ends the stall of other calls, because a write may only have
// reached the page cache.
func (s *Stalls) end(synced bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
	if synced || s.running == 0 {
		stall := time.Since(s.since)
		s.since = s.since.Add(stall)
		s.lost += health.StallLoss(stall)
	}
}

// timedFS is a file system that measures its stalls.
type timedFS struct {
	storage.FS
	stalls *Stalls
}

func (t timedFS) Create(name string) (storage.File, error) { return t.timed(t.FS.Create(name)) }
func (t timedFS) Open(name string) (storage.File, error)   { return t.timed(t.FS.Open(name)) }

func (t timedFS) timed(f storage.File, err error) (storage.File, error) {
	if err != nil {
		return nil, err
	}
	return &timedFile{File: f, stalls: t.stalls}, nil
}

func (t timedFS) SyncDir(dir string) error {
	t.stalls.begin()
	defer t.stalls.end(afterSync)
	return t.FS.SyncDir(dir)
}

type timedFile struct {
	storage.File
	stalls *Stalls
}

func (f *timedFile) WriteAt(b []byte, pos int64) (int, error) {
	f.stalls.begin()
	defer f.stalls.end(afterWrite)
	return f.File.WriteAt(b, pos)
}

func (f *timedFile) WriteVAt(buffers [][]byte, pos int64) (int, error) {
	f.stalls.begin()
	defer f.stalls.end(afterWrite)
	return f.File.WriteVAt(buffers, pos)
}

func (f *timedFile) Sync() error {
	f.stalls.begin()
	defer f.stalls.end(afterSync)
	return f.File.Sync()
}
