package storage

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
)

const (
	defaultPoolBytes = 1 << 30
	maxPoolFiles     = 4096

	// zeroWrite is the size of one write of zeros. It is small because the page cache allocates folios as large as the
	// writes that fill them, and a later small write must walk all blocks of its folio.
	//
	// Measured time of a later write and its fdatasync, relative to zeros that were written 1 MiB at a time:
	//
	//	                 run 1 run 2
	//	write of 304 B   0.63  0.90
	//	write of 12 KB   1.01  0.87
	//	write of 1 MiB   1.12  1.00
	zeroWrite = 64 << 10
)

var zeros [zeroWrite]byte

// writeZeros fills [pos, end) with zeros.
func writeZeros(file File, pos, end int64) error {
	for ; pos < end; pos += zeroWrite {
		if _, err := file.WriteAt(zeros[:min(zeroWrite, end-pos)], pos); err != nil {
			return err
		}
	}
	return nil
}

// Pool keeps segment files that no log uses, for all logs of a node. These recycled files still hold old bytes.
//
// Logs move files into and out of the pool by renaming them and never delete a file themselves: on a file system
// mounted with discard, a deletion stalls all syncs that run at the same time (p99.9 rises from 0.9 to 11.5 ms). One
// goroutine deletes files that exceed the limit. A log takes a recycled file as it is. With each write it then clears
// the bytes directly after the new end.
type Pool struct {
	fs  FS
	dir string
	max int64 // limit for bytes

	deleting sync.Mutex   // held while files are deleted; taken before all other locks
	moving   sync.RWMutex // read-locked while a file is renamed into or out of the pool; taken before mu

	mu       sync.Mutex // guards the fields below
	next     uint64     // number of the next file name
	bytes    int64      // of all files in the pool
	recycled []poolFile // files that logs may take, oldest first
	excess   []poolFile // files to be deleted
	closed   bool

	logs    map[*Log]struct{} // the logs that are open with this pool
	erasing bool              // Erase is running: the pool keeps no file for logs

	wake chan struct{}
	done chan struct{}
}

type poolFile struct {
	name string
	size int64
}

// NewPool returns the pool in dir, with the files that an earlier process left there. maxBytes limits their total size;
// 0 means 1 GiB.
func NewPool(fsys FS, dir string, maxBytes int64) (*Pool, error) {
	p, err := newPool(fsys, dir, maxBytes)
	if err != nil {
		return nil, err
	}
	p.done = make(chan struct{})
	go p.run()
	return p, nil
}

// newPool does what NewPool does, but starts no goroutine.
func newPool(fsys FS, dir string, maxBytes int64) (*Pool, error) {
	p := &Pool{
		fs:   fsys,
		dir:  dir,
		max:  cmp.Or(maxBytes, defaultPoolBytes),
		wake: make(chan struct{}, 1),
		logs: make(map[*Log]struct{}),
	}
	if err := makeDir(fsys, dir); err != nil {
		return nil, fmt.Errorf("storage: pool: %w", err)
	}
	names, err := fsys.List(dir)
	if err != nil {
		return nil, fmt.Errorf("storage: pool: %w", err)
	}
	for _, n := range names {
		var number uint64
		if _, err := fmt.Sscanf(n, "%d.free", &number); err != nil {
			continue // not a file of the pool
		}
		name := join(dir, n)
		size, err := fsys.Size(name)
		if err != nil {
			return nil, fmt.Errorf("storage: pool: %w", err)
		}
		p.next = max(p.next, number+1)
		p.admitLocked(poolFile{name: name, size: size})
	}
	signal(p.wake)
	return p, nil
}

// Bytes returns the total size of the files in the pool.
func (p *Pool) Bytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.bytes
}

// Close stops the pool's goroutine and waits for it. The files stay on disk.
func (p *Pool) Close() error {
	p.mu.Lock()
	closed := p.closed
	p.closed = true
	p.mu.Unlock()
	if !closed {
		signal(p.wake)
	}
	if p.done != nil {
		<-p.done
	}
	return nil
}

// admitLocked adds a file to those that logs may take. It marks the file for deletion instead if the file is empty, or
// if the pool is full or being erased.
func (p *Pool) admitLocked(f poolFile) {
	full := p.bytes+f.size > p.max || len(p.recycled) >= maxPoolFiles
	if p.erasing || full || f.size == 0 {
		p.excess = append(p.excess, f)
		return
	}
	p.bytes += f.size
	p.recycled = append(p.recycled, f)
}

// register adds l to the logs that Erase covers, until unregister is called. It does nothing if the log has no pool.
func (p *Pool) register(l *Log) {
	if p != nil {
		p.mu.Lock()
		p.logs[l] = struct{}{}
		p.mu.Unlock()
	}
}

func (p *Pool) unregister(l *Log) {
	if p != nil {
		p.mu.Lock()
		delete(p.logs, l)
		p.mu.Unlock()
	}
}

// put moves the file called name into the pool.
func (p *Pool) put(name string) error {
	p.moving.RLock()
	defer p.moving.RUnlock()
	size, err := p.fs.Size(name)
	if err != nil {
		return err
	}
	p.mu.Lock()
	f := poolFile{name: p.newNameLocked(), size: size}
	p.mu.Unlock()
	if err := p.fs.Rename(name, f.name); err != nil {
		return err
	}
	p.mu.Lock()
	p.admitLocked(f)
	p.mu.Unlock()
	signal(p.wake)
	return nil
}

// take renames the largest recycled file of at most size bytes to name, and reports whether there was one. p may be nil.
func (p *Pool) take(size int64, name string) (bool, error) {
	if p == nil {
		return false, nil
	}
	p.moving.RLock()
	defer p.moving.RUnlock()
	p.mu.Lock()
	i := p.largestRecycledLocked(size)
	if i < 0 {
		p.mu.Unlock()
		return false, nil
	}
	f := p.recycled[i]
	p.recycled = slices.Delete(p.recycled, i, i+1)
	p.bytes -= f.size
	p.mu.Unlock()
	return true, p.fs.Rename(f.name, name)
}

// largestRecycledLocked returns the position in p.recycled of the largest file of at most size bytes, or -1 if there is
// none.
func (p *Pool) largestRecycledLocked(size int64) int {
	best := -1
	for i, u := range p.recycled {
		larger := best < 0 || u.size > p.recycled[best].size
		if u.size <= size && larger {
			best = i
		}
	}
	return best
}

// Shrink deletes all files of the pool in the background. Call it if the disk runs out of space.
func (p *Pool) Shrink() {
	p.mu.Lock()
	p.excess = append(p.excess, p.recycled...)
	p.recycled = nil
	p.bytes = 0
	p.mu.Unlock()
	signal(p.wake)
}

func (p *Pool) newNameLocked() string {
	p.next++
	return join(p.dir, fmt.Sprintf("%020d.free", p.next-1))
}

// run is the pool's goroutine. It deletes excess files until Close.
func (p *Pool) run() {
	defer close(p.done)
	for range p.wake {
		for p.deleteOne() {
		}
		p.mu.Lock()
		closed := p.closed
		p.mu.Unlock()
		if closed {
			return
		}
	}
}

// deleteOne deletes a file that exceeds the limit, and reports whether there was one.
func (p *Pool) deleteOne() bool {
	p.deleting.Lock()
	defer p.deleting.Unlock()
	p.mu.Lock()
	if p.closed || len(p.excess) == 0 {
		p.mu.Unlock()
		return false
	}
	f := p.excess[0]
	p.excess = p.excess[1:]
	p.mu.Unlock()
	_ = p.fs.Remove(f.name) // if this fails, the next start finds the file again
	return true
}

// makeDir creates dir so that it survives a crash. It syncs the parents even if dir
// exists, because an earlier process may have created dir and died before it synced them.
func makeDir(fsys FS, dir string) error {
	if err := fsys.MkdirAll(dir); err != nil {
		return err
	}
	for _, d := range parents(dir) {
		if err := fsys.SyncDir(d); err != nil {
			return err
		}
	}
	return nil
}
