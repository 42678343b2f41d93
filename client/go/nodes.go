package client

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// nodeTimeout limits how long the client waits for a connection to one node if there are
// others. The attempt continues after that, and the client uses its connection if it succeeds.
const nodeTimeout = time.Second

// supervise is the goroutine that replaces the main connection whenever it is lost, and reports the state changes.
func (c *Client) supervise() {
	state := Connected
	shortLived := 0 // how many connections in a row ended soon after they began
	for {
		c.reportState(state, nil)
		began := time.Now()
		cn := c.awaitLoss()
		if c.ctx.Err() != nil {
			return
		}
		err := cn.reason()
		c.cfg.logger.Warn("connection lost", "address", cn.address, "error", err)
		if errors.Is(err, ErrAuth) && c.security.tokens.Renews() {
			c.tokenRefusal.Store(&err)
		}
		c.reportState(Disconnected, err)
		if errors.Is(err, ErrAuth) {
			c.awaitRefusals()
		}
		if time.Since(began) > c.cfg.backoffMax {
			shortLived = 0
		}
		cn = c.reconnect(cn.address, errors.Is(err, errGoaway), shortLived)
		if cn == nil {
			return
		}
		shortLived++
		c.cfg.logger.Info("connected again", "address", cn.address)
		state = Reconnected
	}
}

// serveLocked registers cn as the connection to its node, reads from it until it ends, and returns it. If the node has
// a connection already, it returns that one, and the caller closes cn.
func (c *Client) serveLocked(cn *conn) *conn {
	c.topology.firstNode.CompareAndSwap(0, cn.welcome.Node)
	node := cn.welcome.Node
	e := c.endpointLocked(cn.address)
	if e.node != 0 && e.node != node && !e.balanced {
		// Another node has answered at this address before, so it is probably a load balancer.
		e.balanced = true
		e.probeAllowedAt = time.Time{}
	}
	e.node = node
	if old := c.conns[node]; old != nil && !old.retired.Load() {
		return old
	}
	c.conns[node] = cn
	delete(c.penalties, node)
	c.wg.Go(func() {
		stop := context.AfterFunc(c.ctx, func() { cn.fail(ErrClosed) })
		defer stop()
		cn.run(func() { c.removeConn(cn, "") })
	})
	return cn
}

// removeConn takes a lost or draining connection out of use, so that new requests
// use another one. elsewhere is the address that the node has named instead, if any.
func (c *Client) removeConn(cn *conn, elsewhere string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == cn {
		c.current = nil
		c.currentSet = make(chan struct{})
		c.goawayAddress = elsewhere
	}
	if c.conns[cn.welcome.Node] == cn {
		delete(c.conns, cn.welcome.Node)
	}
	if !cn.isRemoved {
		cn.isRemoved = true
		c.avoidLocked(cn.welcome.Node)
		close(cn.removed)
	}
}

// useLocked makes cn the main connection, unless it is already out of use.
func (c *Client) useLocked(cn *conn) {
	w := &cn.welcome
	c.lastServer = Server{
		Address:    cn.address,
		Cluster:    w.Cluster,
		Node:       w.Node,
		Software:   w.Server,
		BatchLimit: batchLimit(w),
	}
	c.batchLimit.Store(int64(c.lastServer.BatchLimit))
	c.lastMain = cn
	c.goawayAddress = ""
	c.tokenRefusal.Store(nil)
	if !cn.isRemoved && c.current == nil {
		c.current = cn
		c.lockedOut = nil
		close(c.currentSet)
	}
}

func batchLimit(w *wire.Welcome) int { return int(min(w.BatchLimit, wire.MaxBatch)) }

// candidates returns the addresses at which the client may find the cluster: those given to Connect, and the advertised
// addresses of all other nodes. Each client has its own order, so that clients spread over the nodes. The list is rotated
// so that lostAddress, that of the previous connection, comes last. An address from GOAWAY comes first.
func (c *Client) candidates(lostAddress string) []string {
	nodes := c.topology.addresses()
	c.mu.Lock()
	defer c.mu.Unlock()
	list := slices.Clone(c.addresses)
	for _, a := range c.addresses {
		if e := c.endpointLocked(a); !e.balanced {
			// This address leads to one known node, so that node's advertised address would be a duplicate.
			delete(nodes, e.node)
		}
	}
	for _, a := range nodes {
		if !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	slices.SortFunc(list, func(a, b string) int {
		return cmp.Compare(maphash.String(c.seed, a), maphash.String(c.seed, b))
	})
	at := slices.Index(list, lostAddress) + 1
	list = append(list[at:len(list):len(list)], list[:at]...)
	if c.goawayAddress != "" {
		list = append([]string{c.goawayAddress}, list...)
	}
	return list
}

// reconnect finds a new main connection. The previous one, to lostAddress, was lost, or its node sent GOAWAY (goaway).
// reconnect uses an existing connection to another node if there is one, and otherwise tries all candidates in turn. It
// returns nil if the client was closed.
//
// shortLived counts the connections in a row that ended soon after they began. Each time that this has happened once
// for every candidate, reconnect first backs off.
func (c *Client) reconnect(lostAddress string, goaway bool, shortLived int) *conn {
	unsteady := goaway || shortLived > 0
	if n := len(c.candidates(lostAddress)); (shortLived+1)%n == 0 && unsteady {
		round := (shortLived + 1) / n
		if goaway && round == 1 {
			c.cfg.logger.Info("there is no other node: waiting until this one is back", "address", lostAddress)
		}
		if c.sleep(c.ctx, round-1, 0) != nil {
			return nil
		}
	}
	warned := false
	notBefore := make(map[string]time.Time) // by address: the end of the RetryAfter of a refusal
	for round := 0; c.ctx.Err() == nil; round++ {
		targets := c.candidates(lostAddress)
		var refused error     // by a node that does not accept the client's certificate or token
		tokenInDoubt := false // an attempt has waited for a token, or may have
		for _, a := range targets {
			if cn := c.useExisting(); cn != nil {
				return cn
			}
			if time.Now().Before(notBefore[a]) {
				continue
			}
			ctx := c.ctx
			cancel := context.CancelFunc(func() {})
			if len(targets) > 1 {
				ctx, cancel = context.WithTimeout(c.ctx, nodeTimeout)
			}
			cn, err := c.connToAny(ctx, a)
			cancel()
			if err == nil {
				c.mu.Lock()
				c.useLocked(cn)
				c.mu.Unlock()
				return cn
			}
			level := slog.LevelDebug
			refusal, isRefusal := errors.AsType[*Error](err)
			temporary := isRefusal && refusal.Retriable
			if temporary {
				notBefore[a] = time.Now().Add(refusal.RetryAfter)
			}
			waitsForToken := temporary && refusal.Code == wire.CodeAuth
			mayLast := !temporary || waitsForToken
			if isRefusal && mayLast && !warned {
				level = slog.LevelWarn
				warned = true
			}
			c.cfg.logger.Log(c.ctx, level, "no connection", "address", a, "error", err)
			tokenInDoubt = tokenInDoubt || errors.Is(err, ErrAuth) || errors.Is(err, context.DeadlineExceeded)
			if waitsForToken {
				c.tokenRefusal.Store(&err)
			} else if errors.Is(err, ErrAuth) || errors.Is(err, ErrDenied) {
				refused = err
			}
		}
		if !tokenInDoubt { // the nodes are down, and the token may be good by now
			c.tokenRefusal.Store(nil)
		}
		pause := time.Duration(0)
		if refused != nil {
			c.lockOut(refused)
			pause = lockedOutPause
		}
		if c.sleep(c.ctx, round, pause) != nil {
			return nil
		}
	}
	return nil
}

// lockedOutPause is the wait before the next attempt if a node has refused the client. The certificate may be renewed
// meanwhile.
const lockedOutPause = 10 * time.Second

// lockOut makes all calls fail with err until the client has a connection again: a node does not accept its certificate
// or token any more.
func (c *Client) lockOut(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		if c.shared != nil && c.shared.LockedOut != nil {
			c.shared.LockedOut()
		}
		c.lockedOut = err
		close(c.currentSet)
		c.currentSet = make(chan struct{})
	}
}

// useExisting makes any existing connection the main one.
func (c *Client) useExisting() *conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	cn := c.anyConnLocked()
	if cn != nil {
		c.useLocked(cn)
	}
	return cn
}

func (c *Client) anyConnLocked() *conn {
	for _, cn := range c.conns {
		return cn
	}
	return nil
}

// main returns the main connection. If there is none, it waits for one, unless the client is locked out.
func (c *Client) main(ctx context.Context) (*conn, error) {
	for {
		c.mu.Lock()
		cn := c.current
		found := c.currentSet
		lockedOut := c.lockedOut
		c.mu.Unlock()
		if c.ctx.Err() != nil {
			return nil, ErrClosed
		}
		if cn != nil {
			return cn, nil
		}
		if lockedOut != nil {
			return nil, lockedOut
		}
		select {
		case <-found:
		case <-ctx.Done():
			return nil, c.withRefusal(context.Cause(ctx))
		case <-c.ctx.Done():
			return nil, ErrClosed
		}
	}
}

// connected returns the connection to a node, or nil if there is none.
func (c *Client) connected(node uint64) *conn {
	if node == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.conns[node]
}

// penalty says that a node could not be reached.
type penalty struct {
	since time.Time // the last failure
	until time.Time // until then, the client prefers other nodes
	times int       // in a row

	unreachable error // why the last search for the node has failed; nil if none has
}

// avoidLocked makes the client prefer other nodes to this one for a while. The
// time doubles with each failure, because some nodes may never be reachable from this client.
func (c *Client) avoidLocked(node uint64) {
	a := c.penalties[node]
	a.since = time.Now()
	a.until = a.since.Add(c.cfg.backoffMax << min(a.times, 5))
	a.times++
	c.penalties[node] = a
}

// avoid makes the client prefer other nodes to that of the connection for a while.
func (c *Client) avoid(cn *conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.avoidLocked(cn.welcome.Node)
}

// sortAvoidedLast moves the nodes that the client avoids to the end, and keeps the order of the others. The node that
// failed last comes last: during an election all nodes may refuse, and the client must then try each of them again.
func (c *Client) sortAvoidedLast(nodes []uint64) {
	slices.SortStableFunc(nodes, func(a, b uint64) int { return c.avoidedSince(a).Compare(c.avoidedSince(b)) })
}

// avoidedSince returns when a node last failed, or zero if the client does not avoid it.
func (c *Client) avoidedSince(node uint64) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.penalties[node]; time.Now().Before(p.until) {
		return p.since
	}
	return time.Time{}
}

// readMissing makes all subscriptions look for partitions that they must read from other nodes.
func (c *Client) readMissing() {
	c.mu.Lock()
	subs := slices.Collect(maps.Keys(c.subs))
	c.mu.Unlock()
	for _, s := range subs {
		s.mu.Lock()
		s.readMissingLocked(0)
		s.mu.Unlock()
	}
}
