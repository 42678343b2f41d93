// Package inside has the Go clients through which the gRPC, HTTP and NATS front ends reach any node of the cluster.
// They find the leaders, retry, and store each record once.
package inside

import (
	"container/list"
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/issuers"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// Use is what a client is for. Callers share a client only for the same use.
type Use uint8

// The uses. For Requests and Readers, the front end charges the read quotas. Otherwise the node that reads does.
const (
	Requests Use = iota // publishes and single reads, which see the publishes before them
	Readers             // subscriptions and consumer groups
	Workers             // queues and searches
)

func (u Use) chargesReads() bool { return u != Workers }

const (
	// idleTime is how long a client stays connected without a caller. By then, its last publishes have been answered.
	idleTime = 2 * link.HoldTime
	// connectTimeout bounds how long a new client waits for this node.
	connectTimeout = 5 * time.Second
	// maxHostClients is how many clients of one credential carry their callers' address. Further hosts share a client.
	maxHostClients = 8
)

// ErrStopping is the error of calls when the node stops.
var ErrStopping = &wire.Error{
	Code:    wire.CodeShutdown,
	Bits:    wire.ErrorRetriable,
	Message: "the node is stopping: call another node, or again later",
}

// Pool lets callers with the same credential share a client. So their records share batches, and an idle caller costs
// little. Its methods are safe for concurrent use.
type Pool struct {
	Connect func(context.Context, auth.Identity, Use) (*client.Client, error)
	State   *memory.Budget
	Shared  link.Shared
	PerHost bool // an authorizer may decide by the address, so hosts never share a client

	mu         sync.Mutex // guards the fields below, and those of the clients
	open       map[key][]*Client
	idle       list.List // clients without callers, the oldest first
	closed     bool
	background sync.WaitGroup
}

// key selects the clients that a caller may share. It has the complete credential, not only the name, because each
// certificate or token can expire or be revoked on its own.
type key struct {
	id  auth.Identity
	use Use
}

// Client is a client of a Pool.
type Client struct {
	*client.Client
	Host netip.Addr // of its callers; zero if they may be on several hosts

	pool      *Pool
	key       key
	state     *memory.Account
	ready     chan struct{} // closed when Client and err are set
	err       error
	lockedOut atomic.Bool // the client fails all calls for a while (link.Shared.LockedOut), so new callers get another
	callers   int
	idle      *list.Element // nil while it has callers
	expiry    *time.Timer
}

// Acquire returns the client for a caller, which calls Release when it is done.
func (p *Pool) Acquire(ctx context.Context, id auth.Identity, use Use) (*Client, error) {
	c, err := p.join(id, use)
	if err != nil {
		return nil, err
	}
	select {
	case <-c.ready:
		err = c.err
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		c.Release()
		return nil, err
	}
	return c, nil
}

// join counts the caller in a client that it may share. If there is none, join starts to connect a new client.
func (p *Pool) join(id auth.Identity, use Use) (*Client, error) {
	id = issuers.Relayed(id)
	k := key{id: id, use: use}
	host := id.Remote.Addr()
	// The key leaves out the caller's address, so that callers on different connections share a client. The time is
	// normalized, because keys are compared with ==.
	k.id.Remote = netip.AddrPort{}
	k.id.Expires = id.Expires.UTC()
	if p.PerHost {
		k.id.Remote = netip.AddrPortFrom(host, 0)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, ErrStopping
	}
	defer p.trimLocked()
	for _, c := range p.open[k] {
		forHost := c.Host == host || !c.Host.IsValid()
		hasRoom := use == Requests || c.callers < native.GatewayReaders
		if forHost && hasRoom && !c.lockedOut.Load() {
			c.callers++
			c.unmarkIdleLocked()
			return c, nil
		}
	}
	others := len(p.open[k])
	if !p.PerHost && (others >= maxHostClients || (others > 0 && p.memoryIsShort())) {
		// The credential has enough clients. One without an address serves all further hosts.
		id.Remote = netip.AddrPort{}
	}
	c := &Client{
		Host:    id.Remote.Addr(),
		pool:    p,
		key:     k,
		state:   p.State.Open().For(id.Name),
		ready:   make(chan struct{}),
		callers: 1,
	}
	if err := c.state.Take(memory.ClientBytes); err != nil {
		return nil, err
	}
	if p.open == nil {
		p.open = make(map[key][]*Client)
	}
	p.open[k] = append(p.open[k], c)
	p.background.Go(func() { c.connect(id) })
	return c, nil
}

// memoryIsShort reports whether less than half of the state budget is free.
func (p *Pool) memoryIsShort() bool { return p.State.Free() < p.State.Limit()/2 }

// trimLocked ends the oldest idle clients while memory is short. Those that fit into a 64th of the budget stay.
func (p *Pool) trimLocked() {
	tooManyIdle := func() bool { return int64(p.idle.Len())*memory.ClientBytes > p.State.Limit()/64 }
	for e := p.idle.Front(); e != nil && p.memoryIsShort() && tooManyIdle(); {
		c := e.Value.(*Client)
		e = e.Next()
		if !c.publishing() {
			c.removeLocked()
		}
	}
}

// publishing reports whether the client has records without an answer. Their callers may have left.
func (c *Client) publishing() bool {
	select {
	case <-c.ready:
		return c.Client != nil && c.Stats().InFlightBytes > 0
	default:
		return false
	}
}

// Close disconnects all clients. No call may be running.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	for _, c := range slices.Concat(slices.Collect(maps.Values(p.open))...) {
		c.removeLocked()
	}
	p.mu.Unlock()
	p.background.Wait()
}

func (c *Client) connect(id auth.Identity) {
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	defer close(c.ready)
	shared := c.pool.Shared
	shared.LockedOut = func() { c.lockedOut.Store(true) }
	c.Client, c.err = c.pool.Connect(link.WithShared(ctx, &shared), id, c.key.use)
	if c.err != nil { // the next caller tries again
		c.pool.mu.Lock()
		defer c.pool.mu.Unlock()
		c.removeLocked()
	}
}

// Retain begins a further use of a client that the caller has acquired.
func (c *Client) Retain() {
	c.pool.mu.Lock()
	defer c.pool.mu.Unlock()
	c.callers++
	c.unmarkIdleLocked()
}

// Release ends the use that Acquire or Retain began.
func (c *Client) Release() {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	c.callers--
	// A client that is no longer in the pool is already being closed.
	if c.callers > 0 || !slices.Contains(p.open[c.key], c) {
		return
	}
	idle := p.idle.PushBack(c)
	c.idle = idle
	c.expiry = time.AfterFunc(idleTime, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if c.idle == idle {
			// The client has stayed idle. Stopping the timer is not enough, because it may fire while a new caller
			// holds the lock.
			c.removeLocked()
		}
	})
}

func (c *Client) unmarkIdleLocked() {
	if c.idle != nil {
		c.pool.idle.Remove(c.idle)
		c.expiry.Stop()
		c.idle = nil
	}
}

// removeLocked takes the client out of the pool, and disconnects it in the background.
func (c *Client) removeLocked() {
	p := c.pool
	c.unmarkIdleLocked()
	p.open[c.key] = slices.DeleteFunc(p.open[c.key], func(other *Client) bool { return other == c })
	if len(p.open[c.key]) == 0 {
		delete(p.open, c.key)
	}
	c.state.Close()
	p.background.Go(func() {
		<-c.ready
		if c.Client != nil {
			_ = c.Close() // every caller has got its answer
		}
	})
}
