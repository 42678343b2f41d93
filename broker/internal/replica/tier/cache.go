package tier

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/backup/archive"
	"github.com/tidewire/tidewire/internal/backup/objects"
)

const (
	// blockBytes is how much of an object is read at a time. A request to an object store takes some 20 ms, whatever
	// its size.
	blockBytes = 2 << 20
	// cacheBlocks is how many blocks are in memory: 64 MiB.
	cacheBlocks = 32
	// openArchives is how many indexes of objects are in memory, a few KB each.
	openArchives = 256
	// readTime is how long a reader waits for a block.
	readTime = 20 * time.Second
	// aheadAtOnce is how many blocks are read ahead at the same time.
	aheadAtOnce = 4
	// getsAtOnce is how many reads of the store may run, including hung ones for which no reader waits any more. Each
	// may hold a thread.
	getsAtOnce = 64
)

// ErrRead is wrapped by the error of every read that has failed or timed out at the store.
var ErrRead = errors.New("archived records cannot be read")

// Cache reads archives from an object store. It keeps the parts that were read last, and reads ahead. It is safe for
// concurrent use.
type Cache struct {
	store objects.Store
	ctx   context.Context // ends reads

	mu       sync.Mutex
	blocks   map[blockKey]*list.Element // of *block
	recent   list.List                  // the last used first
	archives map[string]*archive.Archive

	ahead   chan struct{} // a semaphore for blocks that are being read ahead
	getting chan struct{} // a semaphore for reads of the store
	reading sync.WaitGroup
	closed  bool

	reads, bytes, failures atomic.Uint64
}

type blockKey struct {
	object string
	number int64
}

// block is a part of an object. Data and err are set when done is closed.
type block struct {
	key   blockKey
	began time.Time
	done  chan struct{}
	data  []byte
	err   error
}

// NewCache returns a cache for the objects of a store. Reads end with ctx.
func NewCache(ctx context.Context, store objects.Store) *Cache {
	return &Cache{
		store:    store,
		ctx:      ctx,
		blocks:   make(map[blockKey]*list.Element),
		archives: make(map[string]*archive.Archive),
		ahead:    make(chan struct{}, aheadAtOnce),
		getting:  make(chan struct{}, getsAtOnce),
	}
}

// Reads returns how many requests for parts of objects were made, how many bytes they returned, and how many failed.
func (c *Cache) Reads() (requests, bytes, failures uint64) {
	return c.reads.Load(), c.bytes.Load(), c.failures.Load()
}

// Waited returns how long the oldest read has been waiting for the store; 0 if none does.
func (c *Cache) Waited(now time.Time) (longest time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.blocks {
		select {
		case <-e.Value.(*block).done:
		default:
			longest = max(longest, now.Sub(e.Value.(*block).began))
		}
	}
	return longest
}

// Close waits until all reads have ended. The context must have ended before.
func (c *Cache) Close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.reading.Wait()
}

// Open returns the archive in an object of size bytes.
func (c *Cache) Open(object string, size int64) (*archive.Archive, error) {
	c.mu.Lock()
	a := c.archives[object]
	c.mu.Unlock()
	if a != nil {
		return a, nil
	}
	a, err := archive.Open(&objectReader{cache: c, object: object, size: size}, size)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.archives) >= openArchives {
		// Start over instead of tracking which archive was used last. Each is opened again on demand.
		clear(c.archives)
	}
	c.archives[object] = a
	return a, nil
}

// Forget removes an object from memory, because it is damaged or was deleted. The next reader reads it again.
func (c *Cache) Forget(object string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.archives, object)
	for key, e := range c.blocks {
		if key.object == object {
			c.recent.Remove(e)
			delete(c.blocks, key)
		}
	}
}

// objectReader is the io.ReaderAt of an object.
type objectReader struct {
	cache  *Cache
	object string
	size   int64
}

func (r *objectReader) ReadAt(b []byte, at int64) (n int, err error) {
	for n < len(b) {
		if at >= r.size {
			return n, io.EOF
		}
		number := at / blockBytes
		data, err := r.cache.block(blockKey{object: r.object, number: number}, r.size)
		if err != nil {
			return n, err
		}
		from := at - number*blockBytes
		if from >= int64(len(data)) {
			return n, io.EOF
		}
		copied := copy(b[n:], data[from:])
		n += copied
		at += int64(copied)
	}
	return n, nil
}

// block returns the data of a block, and starts to read the next one in the background. size is that of the object.
func (c *Cache) block(key blockKey, size int64) ([]byte, error) {
	b, mustFetch, err := c.claim(key)
	if err != nil {
		return nil, err
	}
	if next := (blockKey{object: key.object, number: key.number + 1}); next.number*blockBytes < size {
		c.readAhead(next)
	}
	if mustFetch {
		c.fetch(b)
	}
	<-b.done
	return b.data, b.err
}

// claim returns a block, and whether the caller has to fetch it. A block enters the cache before it has data, so
// concurrent readers share one request to the store: the first fetches, and the others wait for block.done.
func (c *Cache) claim(key blockKey) (b *block, mustFetch bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.blocks[key]; e != nil {
		c.recent.MoveToFront(e)
		return e.Value.(*block), false, nil
	}
	if c.closed {
		return nil, false, context.Canceled
	}
	b = &block{key: key, began: time.Now(), done: make(chan struct{})}
	c.blocks[key] = c.recent.PushFront(b)
	if c.recent.Len() > cacheBlocks {
		// Evict the least recently used block. Readers that wait for it keep their pointer, and still get the data.
		last := c.recent.Back()
		c.recent.Remove(last)
		delete(c.blocks, last.Value.(*block).key)
	}
	c.reading.Add(1)
	return b, true, nil
}

// get reads a block from the store. It returns when ctx ends, even if the store's call does not, as on a file system
// that hangs.
func (c *Cache) get(ctx context.Context, key blockKey) ([]byte, error) {
	type result struct {
		data []byte
		err  error
	}
	// done has a buffer, so that the goroutine can end after get has stopped waiting for it.
	done := make(chan result, 1)
	select {
	case c.getting <- struct{}{}:
		go func() {
			defer func() { <-c.getting }()
			r, err := c.store.Get(ctx, key.object, key.number*blockBytes, blockBytes)
			if err != nil {
				done <- result{err: err}
				return
			}
			defer r.Close()
			data, err := io.ReadAll(io.LimitReader(r, blockBytes))
			done <- result{data, err}
		}()
	case <-ctx.Done():
	}
	select {
	case r := <-done:
		return r.data, r.err
	case <-ctx.Done():
		return nil, fmt.Errorf("the object storage has not answered for %s: %w", key.object, ctx.Err())
	}
}

// fetch reads a block that claim has given to the caller.
func (c *Cache) fetch(b *block) {
	defer c.reading.Done()
	defer close(b.done)
	ctx, cancel := context.WithTimeout(c.ctx, readTime)
	defer cancel()
	c.reads.Add(1)
	var err error
	b.data, err = c.get(ctx, b.key)
	c.bytes.Add(uint64(len(b.data)))
	if err == nil {
		return
	}
	b.err = fmt.Errorf("%w: %w", ErrRead, err)
	if !errors.Is(err, context.Canceled) {
		c.failures.Add(1)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.blocks[b.key]; e != nil && e.Value == any(b) { // the next reader tries again
		c.recent.Remove(e)
		delete(c.blocks, b.key)
	}
}

// readAhead fetches a block in the background, unless it is there or too many are being fetched.
func (c *Cache) readAhead(key blockKey) {
	select {
	case c.ahead <- struct{}{}:
	default:
		return
	}
	b, mustFetch, err := c.claim(key)
	if err != nil || !mustFetch {
		<-c.ahead
		return
	}
	go func() {
		defer func() { <-c.ahead }()
		c.fetch(b)
	}()
}
