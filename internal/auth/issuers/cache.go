package issuers

import (
	"strings"
	"sync"

	"github.com/tidewire/tidewire/internal/auth"
)

// cacheBytes bounds the memory of a cache.
const cacheBytes = 8 << 20

// verified is the identity that a token proves. It holds only while the issuer by still has these keys.
type verified struct {
	id   auth.Identity
	by   *issuer
	keys *Known
}

// cache remembers verified tokens, because gRPC and HTTP clients send theirs with each call. A full cache is emptied,
// which costs each token in use one more verification.
type cache struct {
	mu    sync.RWMutex
	all   map[string]verified
	bytes int
}

func (c *cache) get(token string) (auth.Identity, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	v, known := c.all[token]
	return v.id, known && v.by.known.Load() == v.keys
}

func (c *cache) add(token string, v verified) {
	const overhead = 512
	size := len(token) + len(v.id.WithGroups) + overhead
	c.mu.Lock()
	defer c.mu.Unlock()
	c.bytes += size
	if c.all == nil || c.bytes > cacheBytes {
		c.all = make(map[string]verified)
		c.bytes = size
	}
	c.all[strings.Clone(token)] = v
}
