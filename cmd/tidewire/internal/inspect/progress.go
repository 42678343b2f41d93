package inspect

import (
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/tidewire/tidewire/storage"
)

// sizes are the bytes of the files of each log, and of all.
func (s *Logs) sizes() (of map[string]int64, total int64) {
	of = map[string]int64{}
	for _, dir := range s.dirs {
		names, _ := s.fs.List(dir) // what cannot be read is said when it is opened
		for _, name := range names {
			if n, err := s.fs.Size(path.Join(dir, name)); err == nil {
				of[dir] += n
			}
		}
		total += of[dir]
	}
	return of, total
}

// Progress tells how much of a Logs is read, log by log. Each byte is read so many times.
type Progress struct {
	set   *Logs
	times int64
	sizes map[string]int64
	Total int64

	mu     sync.Mutex
	before int64 // bytes of the logs that are done
	at     int64 // fs.read when the present log was begun
	size   int64 // of the present log
}

// Progress begins to tell how much of s is read by work that reads everything so many times.
func (s *Logs) Progress(times int64) *Progress {
	r := &Progress{set: s, times: times, at: s.fs.read.Load()}
	r.sizes, r.Total = s.sizes()
	if len(s.dirs) > 0 {
		r.size = r.sizes[s.dirs[0]]
	}
	return r
}

// Past says that dir's log is done.
func (r *Progress) Past(dir string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.before += r.sizes[dir]
	r.at, r.size = r.set.fs.read.Load(), 0
	if i := slices.Index(r.set.dirs, dir) + 1; i < len(r.set.dirs) {
		r.size = r.sizes[r.set.dirs[i]]
	}
}

// Done is how many bytes are read; it never goes back, nor beyond the total.
func (r *Progress) Done() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.before + min((r.set.fs.read.Load()-r.at)/r.times, r.size)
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
	return countedFile{f, c.read}, nil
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
