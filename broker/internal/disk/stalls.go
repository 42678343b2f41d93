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
	running int
	since   time.Time // when the current stall began
	lost    time.Duration
}

// Read returns the fields Stall and Stalled of a health.Sample.
func (s *Stalls) Read() (stall, stalled time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running > 0 {
		stall = time.Since(s.since)
	}
	return stall, s.lost + health.StallLoss(stall)
}

func (s *Stalls) begin() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running++
	if s.running == 1 {
		s.since = time.Now()
	}
}

// end ends what begin has begun. A write may only have reached the page cache, so it ends no stall of others.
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
	return &timedFile{f, t.stalls}, nil
}

func (t timedFS) SyncDir(dir string) error {
	t.stalls.begin()
	defer t.stalls.end(true)
	return t.FS.SyncDir(dir)
}

type timedFile struct {
	storage.File
	stalls *Stalls
}

func (f *timedFile) WriteAt(b []byte, pos int64) (int, error) {
	f.stalls.begin()
	defer f.stalls.end(false)
	return f.File.WriteAt(b, pos)
}

func (f *timedFile) WriteVAt(buffers [][]byte, pos int64) (int, error) {
	f.stalls.begin()
	defer f.stalls.end(false)
	return f.File.WriteVAt(buffers, pos)
}

func (f *timedFile) Sync() error {
	f.stalls.begin()
	defer f.stalls.end(true)
	return f.File.Sync()
}
