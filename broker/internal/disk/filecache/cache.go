// The number of busy files is limited, and other calls wait for a slot. So a caller that has written to a file must
// sync or close it before it uses another one. A call also waits if the process has no free descriptor, because a log
// that gets an error accepts no more writes.
package filecache

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/storage"
)

const (
	// maxBusy is how many files may be busy at a time, however many may be open. Each may block a thread, and Go ends a
	// process that has 10,000 threads.
	maxBusy = 512
	// retryAfter is how long a call waits for others to close a descriptor, if no idle file has one.
	retryAfter = 10 * time.Millisecond
)

// Cache is a storage.FS that limits the descriptors of another one. It is safe for concurrent use.
type Cache struct {
	ctx     context.Context
	fs      storage.FS
	limit   func() int
	starved func(error)
	slots   chan struct{} // a semaphore: one element for each busy file, and for each running call of the Cache itself

	// mu guards the fields below, and the descriptors of idle files. It is taken after file.mu, and never held during a
	// system call.
	mu    sync.Mutex
	idle  list.List // the files that have a descriptor and are not busy; the first has been idle longest
	round int       // counts the calls of Cool
}

// New returns a Cache that has at most limit() files of fsys open. The limit may change. A call that starts to wait for
// a free descriptor calls starved. It waits until ctx ends.
func New(ctx context.Context, fsys storage.FS, limit func() int, starved func(error)) *Cache {
	// Only a quarter of the limit may be busy, because a call also opens the directories on its path for a moment.
	busy := min(max(limit()/4, 1), maxBusy)
	return &Cache{ctx: ctx, fs: fsys, limit: limit, starved: starved, slots: make(chan struct{}, busy)}
}

// Create implements storage.FS.
func (c *Cache) Create(name string) (storage.File, error) { return c.newFile(name, c.fs.Create) }

// Open implements storage.FS.
func (c *Cache) Open(name string) (storage.File, error) { return c.newFile(name, c.fs.Open) }

// Rename implements storage.FS.
func (c *Cache) Rename(old, new string) error {
	return c.call(func() error { return c.fs.Rename(old, new) })
}

// Remove implements storage.FS.
func (c *Cache) Remove(name string) error { return c.call(func() error { return c.fs.Remove(name) }) }

// List implements storage.FS.
func (c *Cache) List(dir string) (names []string, err error) {
	err = c.call(func() error {
		names, err = c.fs.List(dir)
		return err
	})
	return names, err
}

// Size implements storage.FS.
func (c *Cache) Size(name string) (size int64, err error) {
	err = c.call(func() error {
		size, err = c.fs.Size(name)
		return err
	})
	return size, err
}

// MkdirAll implements storage.FS.
func (c *Cache) MkdirAll(dir string) error { return c.call(func() error { return c.fs.MkdirAll(dir) }) }

// SyncDir implements storage.FS.
func (c *Cache) SyncDir(dir string) error { return c.call(func() error { return c.fs.SyncDir(dir) }) }

// Space implements storage.FS.
func (c *Cache) Space() (free, total int64, err error) {
	err = c.call(func() error {
		free, total, err = c.fs.Space()
		return err
	})
	return free, total, err
}

// Close implements storage.FS. It does nothing: the caller of New closes the other file system, after the files of the
// Cache.
func (c *Cache) Close() error { return nil }

// call runs op, which needs descriptors only until it returns.
func (c *Cache) call(op func() error) error {
	c.slots <- struct{}{}
	defer func() { <-c.slots }()
	return c.withRoom(op)
}

// withRoom makes room for a descriptor and runs op. It repeats op while the process has no free descriptor, as op has
// then changed nothing. The caller holds a slot.
func (c *Cache) withRoom(op func() error) error {
	limit := c.limit()
	// Close idle files until the idle and the busy ones together are within the limit.
	for c.closeIdle(func(*file) bool { return c.idle.Len()+len(c.slots) > limit }) {
	}
	for waited := false; ; {
		err := op()
		if !sys.OutOfFiles(err) {
			return err
		}
		// Other parts of the process have used up the descriptors. Give up an idle file's, and wait only if there is
		// none.
		if c.closeIdle(func(*file) bool { return true }) {
			continue
		}
		if !waited {
			waited = true
			c.starved(err)
		}
		if !backoff.Sleep(c.ctx, retryAfter) {
			return err
		}
	}
}

// Cool closes the descriptors of the files that have been idle since before its last call.
func (c *Cache) Cool() {
	for c.closeIdle(func(f *file) bool { return f.round < c.round }) {
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.round++
}

// closeIdle closes the descriptor of the file that has been idle longest, if there is one and shouldClose returns true
// for it. It holds mu while it calls shouldClose. It reports whether it has closed a descriptor.
func (c *Cache) closeIdle(shouldClose func(*file) bool) bool {
	c.mu.Lock()
	if c.idle.Len() == 0 || !shouldClose(c.idle.Front().Value.(*file)) {
		c.mu.Unlock()
		return false
	}
	f := c.idle.Remove(c.idle.Front()).(*file)
	open := f.handle
	f.handle = nil
	f.place = nil
	c.mu.Unlock()
	_ = open.Close() // everything that was written is synced
	return true
}

// addIdle adds f to the idle files, which may lose their descriptors.
func (c *Cache) addIdle(f *file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f.place = c.idle.PushBack(f)
	f.round = c.round
}

// removeIdle takes f out of the idle files, so that it keeps its descriptor if it still has one.
func (c *Cache) removeIdle(f *file) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f.place != nil {
		c.idle.Remove(f.place)
		f.place = nil
	}
}
