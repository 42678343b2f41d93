package logapi

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/memory"
	client "github.com/tidewire/tidewire/client/go"
)

const (
	// idleTime is how long a client stays connected without calls.
	idleTime = time.Minute
	// connectTimeout bounds how long a new client waits for this node.
	connectTimeout = 5 * time.Second
	// closeTimeout is how long the client of an ended stream waits for its last answers. Nobody needs them.
	closeTimeout = 100 * time.Millisecond
)

// key tells callers apart. Callers with the same key share a client, so that their records share batches, and the cluster needs to remember
// few producers.
type key auth.Identity

// keyOf drops only the caller's port. The shared client acts with one identity, so a caller with another certificate
// must not use it: either certificate can expire or be revoked alone.
func keyOf(id auth.Identity) key {
	id.Remote, id.Expires = netip.AddrPortFrom(id.Remote.Addr(), 0), id.Expires.UTC()
	return key(id)
}

// shared is a client for all calls with the same key.
type shared struct {
	ready  chan struct{} // closed when client and err are set
	client *client.Client
	err    error
	calls  int         // that use it
	idle   *time.Timer // disconnects it; nil while there are calls
}

// clients are the shared clients.
type clients struct {
	connect func(context.Context, *auth.Identity) (*client.Client, error)
	state   *memory.Budget // has memory.ClientBytes for each client in open

	mu     sync.Mutex // guards the fields below, and calls and idle of all clients
	open   map[key]*shared
	closed bool
	ending sync.WaitGroup
}

// acquire returns the client for a caller. The caller of acquire calls release when it does not need the client any more.
func (c *clients) acquire(ctx context.Context, id *auth.Identity) (_ *client.Client, release func(), err error) {
	k := keyOf(*id)
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil, nil, errDraining
	}
	s := c.open[k]
	if s == nil {
		if err := c.state.Take(memory.ClientBytes); err != nil {
			c.mu.Unlock()
			return nil, nil, err
		}
		s = &shared{ready: make(chan struct{})}
		c.open[k] = s
		as := *id
		c.ending.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
			defer cancel()
			s.client, s.err = c.connect(ctx, &as)
			close(s.ready)
		})
	}
	s.calls++
	if s.idle != nil {
		s.idle.Stop()
		s.idle = nil
	}
	c.mu.Unlock()
	release = func() { c.release(k, s) }
	select {
	case <-s.ready:
		err = s.err
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		release()
		return nil, nil, err
	}
	return s.client, release, nil
}

func (c *clients) release(k key, s *shared) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.calls--; s.calls > 0 || c.closed {
		return
	}
	wait := idleTime
	select {
	case <-s.ready:
		if s.err != nil { // the next call tries again
			wait = 0
		}
	default:
	}
	if wait == 0 {
		delete(c.open, k)
		c.state.Add(-memory.ClientBytes)
		return
	}
	s.idle = time.AfterFunc(wait, func() { c.expire(k, s) })
}

// expire disconnects a client, unless a call has begun to use it.
func (c *clients) expire(k key, s *shared) {
	c.mu.Lock()
	if s.calls > 0 || c.closed || c.open[k] != s {
		c.mu.Unlock()
		return
	}
	delete(c.open, k)
	c.state.Add(-memory.ClientBytes)
	c.ending.Add(1)
	c.mu.Unlock()
	defer c.ending.Done()
	s.disconnect()
}

func (s *shared) disconnect() {
	if <-s.ready; s.client != nil {
		_ = s.client.Close() // every call has got its answer
	}
}

func (c *clients) close() {
	c.mu.Lock()
	c.closed = true
	for _, s := range c.open {
		if s.idle != nil {
			s.idle.Stop()
		}
		c.ending.Go(s.disconnect)
	}
	c.state.Add(-memory.ClientBytes * int64(len(c.open)))
	clear(c.open)
	c.mu.Unlock()
	c.ending.Wait()
}
