package filecache

import (
	"container/list"
	"io/fs"
	"sync"

	"github.com/tidewire/tidewire/storage"
)

// file is a storage.File that may lose its descriptor while it is idle.
type file struct {
	cache *Cache
	name  string

	mu       sync.Mutex // guards the fields below; held while the file waits for a slot
	uses     int        // running calls, plus unsynced. The file is busy, and holds a slot, while this is above 0
	unsynced int        // writes that have returned since the last Sync began
	failed   error      // of the first Sync that failed
	closed   bool

	// Cache.mu guards these while the file is idle.
	handle storage.File  // nil if the file has no descriptor
	place  *list.Element // in Cache.idle, or nil
	round  int           // Cache.round when the file became idle
}

// newFile returns the file that open opens or creates.
func (c *Cache) newFile(name string, open func(string) (storage.File, error)) (storage.File, error) {
	f := &file{cache: c, name: name}
	if err := f.wakeLocked(open); err != nil { // no other goroutine has f yet
		return nil, err
	}
	c.addIdle(f)
	<-c.slots
	return f, nil
}

// wakeLocked waits for a slot, and makes sure that the idle file has a descriptor. After an error the file holds no
// slot.
func (f *file) wakeLocked(open func(string) (storage.File, error)) error {
	c := f.cache
	c.slots <- struct{}{}
	c.removeIdle(f)
	if f.handle != nil {
		return nil
	}
	err := c.withRoom(func() error {
		opened, err := open(f.name)
		if err == nil {
			f.handle = opened
		}
		return err
	})
	if err != nil {
		<-c.slots
	}
	return err
}

// acquire returns the open file, which stays open until the caller calls release.
func (f *file) acquire() (storage.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil, fs.ErrClosed
	}
	if f.uses == 0 {
		if err := f.wakeLocked(f.cache.fs.Open); err != nil {
			return nil, &fs.PathError{Op: "open", Path: f.name, Err: err}
		}
	}
	f.uses++
	return f.handle, nil
}

// release ends n uses.
func (f *file) release(n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.uses -= n
	if f.uses == 0 && !f.closed {
		f.cache.addIdle(f)
		<-f.cache.slots
	}
}

// releaseAtSync takes the place of release after a write: the file stays busy until the next Sync.
func (f *file) releaseAtSync() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsynced++
}

func (f *file) ReadAt(b []byte, pos int64) (int, error) {
	open, err := f.acquire()
	if err != nil {
		return 0, err
	}
	defer f.release(1)
	return open.ReadAt(b, pos)
}

func (f *file) Size() (int64, error) {
	open, err := f.acquire()
	if err != nil {
		return 0, err
	}
	defer f.release(1)
	return open.Size()
}

func (f *file) Map() (storage.Mapping, error) {
	open, err := f.acquire()
	if err != nil {
		return nil, err
	}
	defer f.release(1)
	return open.Map() // a mapping needs no descriptor
}

func (f *file) WriteAt(b []byte, pos int64) (int, error) {
	open, err := f.acquire()
	if err != nil {
		return 0, err
	}
	defer f.releaseAtSync()
	return open.WriteAt(b, pos)
}

func (f *file) WriteVAt(buffers [][]byte, pos int64) (int, error) {
	open, err := f.acquire()
	if err != nil {
		return 0, err
	}
	defer f.releaseAtSync()
	return open.WriteVAt(buffers, pos)
}

func (f *file) Truncate(size int64) error {
	open, err := f.acquire()
	if err != nil {
		return err
	}
	defer f.releaseAtSync()
	return open.Truncate(size)
}

func (f *file) Sync() error {
	open, err := f.acquire()
	if err != nil {
		return err
	}
	f.mu.Lock()
	writes := f.unsynced
	f.unsynced = 0
	f.mu.Unlock()
	defer f.release(writes + 1)
	err = open.Sync()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil {
		f.failed = err
	}
	return f.failed
}

func (f *file) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return fs.ErrClosed
	}
	f.closed = true
	if f.uses == 0 {
		f.cache.slots <- struct{}{} // so that the descriptor counts until it is closed
	}
	defer func() { <-f.cache.slots }()
	f.cache.removeIdle(f)
	if f.handle == nil {
		return nil
	}
	return f.handle.Close()
}
