package storage

// This file gives the tests outside the package access to its internals.

// NewIdlePool does what NewPool does, but starts no goroutine. The test calls Work to do the pool's work.
func NewIdlePool(fsys FS, dir string, maxBytes int64) (*Pool, error) {
	return newPool(fsys, dir, maxBytes)
}

// Work does all the outstanding work of the pool.
func (p *Pool) Work() {
	for p.step() {
	}
}

// Want asks for a spare.
func (p *Pool) Want(size int64) { p.want(size) }

// Spares returns the number of spare files.
func (p *Pool) Spares() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.spares)
}

// Used returns the number of recycled files.
func (p *Pool) Used() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.used)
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
