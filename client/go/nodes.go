package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

type dialing struct {
	began time.Time
	done  chan struct{}
	cn    *conn
	err   error
}

// supervise maintains the main connection.
func (c *Client) supervise() {
	state := Connected
	soon := 0 // how many connections in a row ended soon after they began
	for {
		c.reportState(state, nil)
		began := time.Now()
		cn := c.awaitLoss()
		if c.ctx.Err() != nil {
			return
		}
		err := cn.reason()
		c.cfg.logger.Warn("connection lost", "address", cn.address, "error", err)
		c.reportState(Disconnected, err)
		if time.Since(began) > c.cfg.backoffMax {
			soon = 0
		}
		if cn = c.reconnect(cn.address, errors.Is(err, errGoaway), soon); cn == nil {
			return
		}
		soon++
		c.cfg.logger.Info("connected again", "address", cn.address)
		state = Reconnected
	}
}

// serveLocked registers cn as the connection to its address, and reads from it until it ends.
func (c *Client) serveLocked(cn *conn) {
	c.conns[cn.address] = cn
	c.nodeAt[cn.address] = cn.welcome.Node
	delete(c.penalties, cn.address)
	c.wg.Go(func() {
		stop := context.AfterFunc(c.ctx, func() { cn.fail(ErrClosed) })
		defer stop()
		cn.run(func() { c.removeConn(cn, "") })
	})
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
	if c.conns[cn.address] == cn {
		delete(c.conns, cn.address)
	}
	if !cn.isRemoved {
		cn.isRemoved = true
		c.avoidLocked(cn.address)
		close(cn.removed)
	}
}

// useLocked makes cn the main connection, unless it is already out of use.
func (c *Client) useLocked(cn *conn) {
	w := &cn.welcome
	c.lastServer = Server{Address: cn.address, Cluster: w.Cluster, Node: w.Node, Software: w.Server, BatchLimit: batchLimit(w)}
	c.limit.Store(int64(c.lastServer.BatchLimit))
	c.lastMain, c.goawayAddress = cn, ""
	if !cn.isRemoved && c.current == nil {
		c.current, c.lockedOut = cn, nil
		close(c.currentSet)
	}
}

func batchLimit(w *wire.Welcome) int { return int(min(w.BatchLimit, wire.MaxBatch)) }

// candidates returns the addresses at which the client may find the cluster: those given to Connect, and those of
// the nodes that the cluster has named, without the nodes that a given address leads to. Each client has its own
// order, so that not all clients go to the same node. The list begins after the address left, which comes last.
func (c *Client) candidates(left string) []string {
	nodes := c.topology.addresses()
	c.mu.Lock()
	defer c.mu.Unlock()
	list := slices.Clone(c.addresses)
	for _, a := range c.addresses {
		delete(nodes, c.nodeAt[a])
	}
	for _, a := range nodes {
		if !slices.Contains(list, a) {
			list = append(list, a)
		}
	}
	slices.SortFunc(list, func(a, b string) int { return cmp.Compare(maphash.String(c.seed, a), maphash.String(c.seed, b)) })
	at := slices.Index(list, left) + 1
	list = append(list[at:len(list):len(list)], list[:at]...)
	if c.goawayAddress != "" {
		list = append([]string{c.goawayAddress}, list...)
	}
	return list
}

// reconnect finds a new main connection after the one to left was lost, or after its node sent GOAWAY (goaway).
// If the client has a connection to another node, it uses that. Otherwise it tries all candidates in turn.
//
// soon is how many connections in a row have ended soon after they began. When there was one to
// each address, reconnect waits first, longer each time. It returns nil if the client was closed.
func (c *Client) reconnect(left string, goaway bool, soon int) *conn {
	if n := len(c.candidates(left)); (soon+1)%n == 0 && (goaway || soon > 0) {
		round := (soon + 1) / n
		if goaway && round == 1 {
			c.cfg.logger.Info("there is no other node: waiting until this one is back", "address", left)
		}
		if c.sleep(c.ctx, round-1, 0) != nil {
			return nil
		}
	}
	warned := false
	notBefore := make(map[string]time.Time) // by address: the end of the RetryAfter of a refusal
	for round := 0; c.ctx.Err() == nil; round++ {
		targets := c.candidates(left)
		var refused error // by a node that does not accept the client's certificate or token
		for _, a := range targets {
			if cn := c.useExisting(); cn != nil {
				return cn
			}
			if time.Now().Before(notBefore[a]) {
				continue
			}
			ctx, cancel := c.ctx, context.CancelFunc(func() {})
			if len(targets) > 1 {
				ctx, cancel = context.WithTimeout(c.ctx, nodeTimeout)
			}
			cn, err := c.connTo(ctx, a)
			cancel()
			if err == nil {
				c.mu.Lock()
				c.useLocked(cn)
				c.mu.Unlock()
				return cn
			}
			level := slog.LevelDebug
			if refusal, ok := errors.AsType[*Error](err); ok && refusal.Retriable {
				notBefore[a] = time.Now().Add(refusal.RetryAfter)
			} else if ok && !warned {
				level, warned = slog.LevelWarn, true // this error will not go away by itself
			}
			c.cfg.logger.Log(c.ctx, level, "no connection", "address", a, "error", err)
			if errors.Is(err, ErrAuth) || errors.Is(err, ErrDenied) {
				refused = err
			}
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

// lockedOutPause is the wait before the next attempt if a node has refused the client. The certificate may be renewed meanwhile.
const lockedOutPause = 10 * time.Second

// lockOut makes all calls fail with err until the client has a connection again: a node does not accept its certificate or token any more.
func (c *Client) lockOut(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == nil {
		c.lockedOut = err
		close(c.currentSet)
		c.currentSet = make(chan struct{})
	}
}

// useExisting makes any existing connection the main one.
func (c *Client) useExisting() *conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, cn := range c.conns {
		c.useLocked(cn)
		return cn
	}
	return nil
}

// main returns the main connection. If there is none, it waits for one, unless the client is locked out.
func (c *Client) main(ctx context.Context) (*conn, error) {
	for {
		c.mu.Lock()
		cn, found, lockedOut := c.current, c.currentSet, c.lockedOut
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
			return nil, context.Cause(ctx)
		case <-c.ctx.Done():
			return nil, ErrClosed
		}
	}
}

// connTo returns the connection to the node at an address. If there is none, it dials.
func (c *Client) connTo(ctx context.Context, addr string) (*conn, error) {
	node := c.topology.nodeAt(addr)
	c.mu.Lock()
	if cn := c.connLocked(addr, node); cn != nil {
		c.mu.Unlock()
		return cn, nil
	}
	if c.producers == nil {
		c.mu.Unlock()
		return nil, ErrClosed
	}
	d := c.dialing[addr]
	if d == nil {
		d = &dialing{began: time.Now(), done: make(chan struct{})}
		c.dialing[addr] = d
		c.wg.Go(func() {
			d.cn, d.err = c.dial(c.ctx, addr)
			c.mu.Lock()
			defer c.mu.Unlock()
			delete(c.dialing, addr)
			if d.err == nil {
				c.serveLocked(d.cn)
			} else {
				c.avoidLocked(addr)
			}
			close(d.done)
		})
	}
	c.mu.Unlock()
	select {
	case <-d.done:
		return d.cn, d.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// connLocked returns the connection to an address, or else to the node with this id. 0 means that the node is not known.
func (c *Client) connLocked(addr string, node uint64) *conn {
	if cn := c.conns[addr]; cn != nil || node == 0 {
		return cn
	}
	for _, cn := range c.conns {
		if cn.welcome.Node == node {
			return cn
		}
	}
	return nil
}

// connToNode returns the connection to a node. If there is none, it dials.
// It waits at most nodeTimeout, because another node may be able to help.
func (c *Client) connToNode(ctx context.Context, node uint64) (*conn, error) {
	if cn := c.connected(node); cn != nil {
		return cn, nil
	}
	addr := c.addressOf(node)
	if addr == "" {
		return nil, fmt.Errorf("%w: the address of node %d is not known", ErrDisconnected, node)
	}
	return c.connWithTimeout(ctx, addr)
}

// connWithTimeout is connTo with nodeTimeout.
func (c *Client) connWithTimeout(ctx context.Context, addr string) (*conn, error) {
	soon, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	cn, err := c.connTo(soon, addr)
	if soon.Err() != nil && ctx.Err() == nil {
		c.mu.Lock()
		c.avoidLocked(addr)
		c.mu.Unlock()
	}
	if err != nil && ctx.Err() == nil && c.ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", ErrDisconnected, err)
	}
	return cn, err
}

// connected returns the connection to a node, or nil if there is none.
func (c *Client) connected(node uint64) *conn {
	if node == 0 {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.connLocked("", node)
}

// addressOf returns the address of a node. It prefers an address given to
// Connect, because the node may not know by which address this client reaches it.
func (c *Client) addressOf(node uint64) string {
	addr := c.topology.address(node)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.addresses {
		if c.nodeAt[a] == node {
			return a
		}
	}
	return addr
}

// penalty says that a node could not be reached.
type penalty struct {
	since time.Time // the last failure
	until time.Time // until then, the client prefers other nodes
	times int       // in a row
}

// avoidLocked makes the client prefer other nodes to the one at this address for a while. The
// time doubles with each failure, because some nodes may never be reachable from this client.
func (c *Client) avoidLocked(addr string) {
	a := c.penalties[addr]
	a.since = time.Now()
	a.until = a.since.Add(c.cfg.backoffMax << min(a.times, 5))
	a.times++
	c.penalties[addr] = a
}

// avoid makes the client prefer other nodes to that of the connection for a while.
func (c *Client) avoid(cn *conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.avoidLocked(cn.address)
}

// sortAvoidedLast moves the nodes that the client avoids to the end, and keeps the order of the others. The node that failed last comes last:
// during an election all nodes may refuse, and the client must then try each of them again.
func (c *Client) sortAvoidedLast(nodes []uint64) {
	slices.SortStableFunc(nodes, func(a, b uint64) int { return c.avoidedSince(a).Compare(c.avoidedSince(b)) })
}

// avoidedSince returns when a node last failed, or zero if the client does not avoid it.
func (c *Client) avoidedSince(node uint64) time.Time {
	addr := c.addressOf(node)
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.penalties[addr]; time.Now().Before(p.until) {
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
