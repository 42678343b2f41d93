package latest

import (
	"sync"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Cache keeps the records that Get has read in memory, for all Keepers of a node. A record at an offset never changes,
// so the cache is never stale.
type Cache struct {
	mu    sync.Mutex // guards the fields below
	limit int64
	runs  map[cacheKey]*wire.Run
	bytes int64
}

// cacheKey identifies a record of a partition.
type cacheKey struct {
	keeper *Keeper
	offset storage.Offset
}

// NewCache returns a cache of about limit bytes.
func NewCache(limit int64) *Cache { return &Cache{limit: limit, runs: make(map[cacheKey]*wire.Run)} }

// cacheOverhead is about how much memory a record needs beside its batch, in bytes.
const cacheOverhead = 200

func sizeOf(r *wire.Run) int64 { return int64(cap(r.Batches)) + cacheOverhead }

func (c *Cache) get(key cacheKey) *wire.Run {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.runs[key]
}

// put adds a record. If there is no room, it evicts arbitrary others.
func (c *Cache) put(key cacheKey, r *wire.Run) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs[key] != nil || sizeOf(r) > c.limit/16 {
		return
	}
	c.runs[key] = r
	c.bytes += sizeOf(r)
	c.trimLocked()
}

// SetLimit changes the size of the cache.
func (c *Cache) SetLimit(limit int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.limit = limit
	c.trimLocked()
}

// trimLocked evicts records, in the map's random order, until the cache fits its limit.
func (c *Cache) trimLocked() {
	for other, old := range c.runs {
		if c.bytes <= c.limit {
			return
		}
		delete(c.runs, other)
		c.bytes -= sizeOf(old)
	}
}

// remove removes a record that was erased.
func (c *Cache) remove(key cacheKey) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if r := c.runs[key]; r != nil {
		delete(c.runs, key)
		c.bytes -= sizeOf(r)
	}
}

// forget removes the records of a Keeper that is no longer used.
func (c *Cache) forget(k *Keeper) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for key, r := range c.runs {
		if key.keeper == k {
			delete(c.runs, key)
			c.bytes -= sizeOf(r)
		}
	}
}
