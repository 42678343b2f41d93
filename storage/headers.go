package storage

import "sync"

// maxCachedHeaders is enough for several followers that catch up at different places in the log.
const maxCachedHeaders = 256

// headerCache caches the headers of large entries that were read from sealed segments. Verifying a header means reading
// the entire entry, because one checksum covers both. Without the cache, that would happen again and again: Raft asks
// for the same 32 headers before each append to a follower that catches up.
type headerCache struct {
	mu      sync.Mutex
	entries map[headerKey]Entry
}

type headerKey struct {
	segment    *segment
	generation uint64 // Log.generation, so that a truncation invalidates the key
	index      Index
}

// readHeader reads an entry without its payload.
func (l *Log) readHeader(p place, key headerKey) (Entry, error) {
	c := &l.knownHeaders
	c.mu.Lock()
	e, known := c.entries[key]
	c.mu.Unlock()
	if known {
		return e, nil
	}
	e, err := l.readEntry(p, key.index)
	large := len(e.Payload) > indexBlock
	e.Payload = nil
	if large && p.sealed {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.entries == nil || len(c.entries) >= maxCachedHeaders {
			c.entries = make(map[headerKey]Entry)
		}
		c.entries[key] = e
	}
	return e, err
}

// forget empties the cache, so that Header reports the corruption that another read has found.
func (c *headerCache) forget() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.entries = nil
}
