// Package publishers shares native clients among the connections of NATS clients.
package publishers

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/memory"
	client "github.com/tidewire/tidewire/client/go"
)

// Pool has native clients inside the node, which publish for NATS clients. Connections with the same identity share one, so that their messages
// share batches. With a native client, each message goes to the leader of its stream, is stored once, and is subject to the same rights and limits as any
// other.
type Pool struct {
	// Connect returns a client of the cluster with this identity. Its Close need not wait for answers: the pool does that.
	Connect func(context.Context, auth.Identity) (*client.Client, error)
	// Memory counts the clients.
	Memory *memory.Memory
	// Alive ends when nobody waits for the answers to the last messages.
	Alive context.Context

	mu   sync.Mutex
	open map[publisherKey]*publisher
}

// lastAnswers is how long a client that is not needed any more waits for the answers to its messages.
const lastAnswers = 5 * time.Second

// publisherKey tells identities apart.
type publisherKey struct {
	name, token string
	key         string // of the certificate
	expires     int64  // of the certificate, Unix s
	host        netip.Addr
}

type publisher struct {
	ready  chan struct{} // closed when client and err are set
	client *client.Client
	err    error
	users  int
}

// Acquire returns the client for a connection, which calls release when it ends.
func (p *Pool) Acquire(ctx context.Context, id auth.Identity) (_ *client.Client, release func(), err error) {
	key := publisherKey{id.Name, id.Token, id.Key, id.Expires.Unix(), id.Remote.Addr()}
	p.mu.Lock()
	shared := p.open[key]
	first := shared == nil
	if first {
		shared = &publisher{ready: make(chan struct{})}
		if p.open == nil {
			p.open = make(map[publisherKey]*publisher)
		}
		p.open[key] = shared
	}
	shared.users++
	p.mu.Unlock()
	release = func() {
		p.mu.Lock()
		shared.users--
		last := shared.users == 0
		if last && p.open[key] == shared {
			delete(p.open, key)
		}
		p.mu.Unlock()
		if last && shared.client != nil {
			waiting, cancel := context.WithTimeout(p.Alive, lastAnswers)
			_ = shared.client.Flush(waiting) // the callbacks get the errors
			cancel()
			_ = shared.client.Close()
			p.Memory.State.Add(-memory.ClientBytes)
		}
	}
	if first {
		shared.client, shared.err = p.connect(ctx, id)
		if shared.err != nil {
			p.mu.Lock()
			if p.open[key] == shared { // the next connection tries again
				delete(p.open, key)
			}
			p.mu.Unlock()
		}
		close(shared.ready)
	}
	select {
	case <-shared.ready:
		err = shared.err
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		release()
		return nil, nil, err
	}
	return shared.client, release, nil
}

// connect makes a native client if there is room for it.
func (p *Pool) connect(ctx context.Context, id auth.Identity) (*client.Client, error) {
	if err := p.Memory.State.Take(memory.ClientBytes); err != nil {
		return nil, err
	}
	c, err := p.Connect(ctx, id)
	if err != nil {
		p.Memory.State.Add(-memory.ClientBytes)
	}
	return c, err
}
