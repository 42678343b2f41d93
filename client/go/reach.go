package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// This file finds a connection to a given node. Only WELCOME says which node is at an address, and the client keeps one
// connection to each node, wherever it has found it. If a node does not answer at its advertised address, the client
// probes (dials) the addresses given to Connect: each may be a forwarded port of that node, or a load balancer that leads
// there after a few attempts. A node of another cluster refuses the HELLO.

const (
	// probeAfter is how long an attempt may be silent before the client starts a probe beside it.
	probeAfter = 250 * time.Millisecond

	// A node that is down must not cause a flood of probes. These are the average times between two probes of an address.
	probeEvery         = time.Second
	probeBalancerEvery = 200 * time.Millisecond
	// probeBurst bounds a burst: the client may use the probes of this much time at once.
	probeBurst = 10 * time.Second
)

// endpoint is what the client knows about an address. Client.mu guards it.
type endpoint struct {
	node           uint64    // the node that answered last; 0 if none has
	balanced       bool      // different nodes have answered, so it is probably a load balancer
	last           *dialing  // the latest attempt; nil if there was none
	probeAllowedAt time.Time // the rate limit of probes: each probe moves it forward, and a burst may run it ahead of now
}

// onlyReaches reports whether this node, and no other, has answered at the address.
func (e *endpoint) onlyReaches(node uint64) bool { return e.node == node && node != 0 && !e.balanced }

// dialing is an attempt to connect. Client.mu guards it until done is closed.
type dialing struct {
	began time.Time
	done  chan struct{}
	cn    *conn // the connection to the node that answered; it may be an older one
	err   error
}

func (d *dialing) running() bool { return d != nil && d.cn == nil && d.err == nil }

func (c *Client) endpointLocked(addr string) *endpoint {
	if c.endpoints[addr] == nil {
		c.endpoints[addr] = new(endpoint)
	}
	return c.endpoints[addr]
}

// dialLocked starts an attempt to connect. It continues even if nobody waits for it.
func (c *Client) dialLocked(addr string) *dialing {
	d := &dialing{began: time.Now(), done: make(chan struct{})}
	c.endpointLocked(addr).last = d
	if c.producers == nil {
		d.err = ErrClosed
		close(d.done)
		return d
	}
	c.wg.Go(func() {
		cn, err := c.dial(c.ctx, addr)
		c.mu.Lock()
		d.err = err
		if err == nil {
			d.cn = c.serveLocked(cn)
		}
		close(d.done)
		close(c.dialed)
		c.dialed = make(chan struct{})
		c.mu.Unlock()
		if d.cn != cn {
			cn.nc.Close()
		}
	})
	return d
}

// attempt returns the running attempt to connect to an address, or starts one.
func (c *Client) attempt(addr string) *dialing {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.endpointLocked(addr).last; d.running() {
		return d
	}
	return c.dialLocked(addr)
}

// probe starts the probes that are due in a search that began with the attempt first. It reports whether any is
// running. With burst, it may probe an address many times in a row.
func (c *Client) probe(first *dialing, burst bool) (running bool) {
	if !c.topology.hasSeveralNodes() {
		return false
	}
	for _, addr := range c.addresses {
		owner, _ := c.topology.nodeAt(addr)
		c.mu.Lock()
		if e := c.endpointLocked(addr); !e.onlyReaches(owner) { // a node's own address leads to no other one
			if e.takeProbe(first.began, burst) {
				c.dialLocked(addr)
			}
			mayAnswer := e.last.running() && time.Since(e.last.began) < nodeTimeout
			running = running || mayAnswer
		}
		c.mu.Unlock()
	}
	return running
}

// takeProbe reports whether a search that began at a time may probe the address now, and counts the probe.
func (e *endpoint) takeProbe(began time.Time, burst bool) bool {
	now := time.Now()
	d := e.last
	if e.probeAllowedAt.Before(now) {
		e.probeAllowedAt = now
	}
	ahead := e.probeAllowedAt.Sub(now)
	justDialed := d.running() && now.Sub(d.began) < probeAfter
	// Each probe moves probeAllowedAt further ahead. A burst may run up to probeBurst ahead, a single probe not at all.
	rateLimited := ahead >= probeBurst || ahead > 0 && !burst
	switch {
	case justDialed, rateLimited:
		return false
	case e.balanced:
		e.probeAllowedAt = e.probeAllowedAt.Add(probeBalancerEvery)
	case d != nil && d.err != nil && !d.began.Before(began): // it has already failed in this search
		return false
	default:
		e.probeAllowedAt = e.probeAllowedAt.Add(probeEvery)
	}
	return true
}

// awaitDial waits until dialed is closed or another probe may be due.
func awaitDial(ctx context.Context, dialed <-chan struct{}) error {
	select {
	case <-dialed:
	case <-time.After(probeAfter):
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// connToAny dials an address, and returns the first connection that the client gets to any node.
func (c *Client) connToAny(ctx context.Context, addr string) (*conn, error) {
	d := c.attempt(addr)
	for {
		c.mu.Lock()
		cn := c.anyConnLocked()
		running := d.running()
		dialed := c.dialed
		c.mu.Unlock()
		switch {
		case cn != nil:
			return cn, nil
		case !running:
			return d.cn, d.err
		case time.Since(d.began) >= probeAfter:
			c.probe(d, true)
		}
		if err := awaitDial(ctx, dialed); err != nil {
			return nil, err
		}
	}
}

// connToNode returns the connection to a node. If there is none, it searches for the node.
// It waits at most nodeTimeout, because another node may be able to help.
func (c *Client) connToNode(ctx context.Context, node uint64) (*conn, error) {
	if cn := c.connected(node); cn != nil {
		return cn, nil
	}
	addr := c.addressOf(node)
	if addr == "" {
		return nil, fmt.Errorf("%w: the address of node %d is not known", ErrDisconnected, node)
	}
	cn, err := c.search(ctx, node, addr)
	switch {
	case err == nil:
		return cn, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case c.ctx.Err() != nil:
		return nil, ErrClosed
	}
	c.noteUnreachable(node, err)
	return nil, fmt.Errorf("%w: %w", ErrDisconnected, err)
}

// search looks for a node at addr, and then by probes. Its error says what has happened at addr.
func (c *Client) search(ctx context.Context, node uint64, addr string) (*conn, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	d := c.attempt(addr)
	for {
		c.mu.Lock()
		cn := c.conns[node]
		result := *d
		dialed := c.dialed
		burst := !c.endpointLocked(addr).onlyReaches(node) // otherwise the node is probably down
		c.mu.Unlock()
		err := result.err
		switch {
		case cn != nil:
			return cn, nil
		case result.running(), dialTimedOut(err):
			err = fmt.Errorf("tidewire: %s: %w", addr, errSilent)
		case err == nil && result.cn.welcome.Node == node:
			return result.cn, nil // already out of use, as the caller finds out
		case err == nil:
			err = fmt.Errorf("tidewire: %s: node %d answers there", addr, result.cn.welcome.Node)
		}
		probeDue := !result.running() || time.Since(d.began) >= probeAfter
		probing := probeDue && c.probe(d, burst)
		exhausted := !probing && !result.running()
		if exhausted || awaitDial(ctx, dialed) != nil {
			// A connection to the node may have arrived since the check above.
			if cn := c.connected(node); cn != nil {
				return cn, nil
			}
			return nil, err
		}
	}
}

var errSilent = errors.New("no answer")

// dialTimedOut reports whether an attempt has given up on an address that stayed silent.
func dialTimedOut(err error) bool {
	failed, ok := errors.AsType[*net.OpError](err)
	return ok && failed.Op == "dial" && failed.Timeout()
}

// connWithTimeout returns the connection to the node that advertises an address. If the client knows no such node, any
// node that answers there will do. It waits at most nodeTimeout.
func (c *Client) connWithTimeout(ctx context.Context, addr string) (*conn, error) {
	if node, _ := c.topology.nodeAt(addr); node != 0 {
		return c.connToNode(ctx, node)
	}
	c.mu.Lock()
	cn := c.conns[c.endpointLocked(addr).node]
	c.mu.Unlock()
	if cn != nil {
		return cn, nil
	}
	d := c.attempt(addr)
	select {
	case <-d.done:
		if d.err != nil && c.ctx.Err() == nil {
			return nil, fmt.Errorf("%w: %w", ErrDisconnected, d.err)
		}
		return d.cn, d.err
	case <-time.After(nodeTimeout):
		return nil, fmt.Errorf("%w: %s: %w", ErrDisconnected, addr, errSilent)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// addressOf returns the address at which to look for a node first. It prefers an address given to
// Connect, because the node may not know by which address this client reaches it.
func (c *Client) addressOf(node uint64) string {
	addr := c.topology.address(node)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.addresses {
		if c.endpointLocked(a).onlyReaches(node) {
			return a
		}
	}
	return addr
}

// silent reports whether an attempt to connect to an address has been running for more than nodeTimeout.
func (c *Client) silent(addr string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.endpointLocked(addr).last
	return d.running() && time.Since(d.began) > nodeTimeout
}
