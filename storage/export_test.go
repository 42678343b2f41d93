package storage

import (
	"runtime"
	"sync"
)

// This file gives the tests outside the package access to its internals.

// NewIdlePool does what NewPool does, but starts no goroutine. The test calls Work to do the pool's work.
func NewIdlePool(fsys FS, dir string, maxBytes int64) (*Pool, error) {
	return newPool(fsys, dir, maxBytes)
}

// Work does all the outstanding work of the pool.
func (p *Pool) Work() {
	for p.deleteOne() {
	}
}

// StartIdle does what Start does, but starts no goroutine. The test makes the checkpoints.
func (w *WAL) StartIdle() error { return w.start() }

// FreeOlder makes the checkpoint that follows a full lap.
func (w *WAL) FreeOlder() error {
	w.checkpointing.Lock()
	defer w.checkpointing.Unlock()
	return w.checkpoint(false, false)
}

// Together runs appends so that they share one write, in this order.
func (w *WAL) Together(appends ...func()) {
	var all sync.WaitGroup
	defer all.Wait()
	w.writing.Lock()
	defer w.writing.Unlock()
	for i, do := range appends {
		all.Go(do)
		for joined := false; !joined; runtime.Gosched() {
			w.mu.Lock()
			joined = w.next != nil && len(w.next.records) > i
			w.mu.Unlock()
		}
	}
}

// Used returns the number of recycled files.
func (p *Pool) Used() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.recycled)
}

// Extent says where an entry lies.
type Extent struct {
	File       string
	Start, End int64
	Index      Index
	Active     bool // in the active segment
}

// Layout returns the extents of all entries in l's segment files. payload returns the payload size of an entry.
func (l *Log) Layout(payload func(Index) int) []Extent {
	l.mu.RLock()
	defer l.mu.RUnlock()
	var out []Extent
	for _, s := range l.segments {
		pos := int64(headerBytes)
		for i := s.meta.first; i <= l.endLocked(s).index; i++ {
			end := pos + frameSize(payload(i))
			out = append(out, Extent{s.name(), pos, end, i, !s.meta.sealed})
			pos = end
		}
	}
	return out
}

// Kept returns how many bytes the reader keeps in memory, including payloads that only its references keep there.
func (r *Reader) Kept() int {
	n := cap(r.window) + cap(r.scan.window)
	for _, e := range r.entries[:cap(r.entries)] {
		n += len(e.Payload)
	}
	return n
}
