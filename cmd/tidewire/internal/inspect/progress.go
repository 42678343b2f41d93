package inspect

import (
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/storage"
)

// sizes returns the size of each log's files in bytes, and their sum.
func (s *Logs) sizes() (of map[string]int64, total int64) {
	of = map[string]int64{}
	for _, dir := range s.dirs {
		names, _ := s.fs.List(dir) // opening the log reports the error
		for _, name := range names {
			if n, err := s.fs.Size(path.Join(dir, name)); err == nil {
				of[dir] += n
			}
		}
		total += of[dir]
	}
	return of, total
}

// Progress tracks how many bytes of a set of logs have been processed.
type Progress struct {
	set   *Logs
	times int64 // how often the work reads each byte
	sizes map[string]int64
	Total int64

	mu          sync.Mutex
	doneBytes   int64 // of the logs that are done
	readAtStart int64 // the value of fs.read when the current log began
	currentSize int64 // of the current log
}

// Progress starts tracking work that reads each byte of s the given number of times.
func (s *Logs) Progress(times int64) *Progress {
	r := &Progress{set: s, times: times, readAtStart: s.fs.read.Load()}
	r.sizes, r.Total = s.sizes()
	if len(s.dirs) > 0 {
		r.currentSize = r.sizes[s.dirs[0]]
	}
	return r
}

// Past records that the log in dir is done.
func (r *Progress) Past(dir string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.doneBytes += r.sizes[dir]
	r.readAtStart = r.set.fs.read.Load()
	r.currentSize = 0
	if i := slices.Index(r.set.dirs, dir) + 1; i < len(r.set.dirs) {
		r.currentSize = r.sizes[r.set.dirs[i]]
	}
}

// Done returns how many bytes have been processed. It never decreases, and never exceeds Total.
func (r *Progress) Done() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.doneBytes + min((r.set.fs.read.Load()-r.readAtStart)/r.times, r.currentSize)
}

// countedFS counts the bytes that are read from its files.
type countedFS struct {
	storage.FS
	read *atomic.Int64
}

func (c countedFS) Open(name string) (storage.File, error) {
	f, err := c.FS.Open(name)
	if err != nil {
		return nil, err
	}
	return countedFile{File: f, read: c.read}, nil
}

type countedFile struct {
	storage.File
	read *atomic.Int64
}

func (f countedFile) ReadAt(b []byte, at int64) (int, error) {
	n, err := f.File.ReadAt(b, at)
	f.read.Add(int64(n))
	return n, err
}
