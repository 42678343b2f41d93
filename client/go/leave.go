package client

import (
	"cmp"
	"context"
	"hash/maphash"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// A node that is partitioned from the other nodes still answers the client. It refuses what needs a leader with
// NOT_LEADER, and marks itself as draining in TOPOLOGY. The client then makes its requests at another node. It keeps
// the connection, because the node may be the only one that has some partitions.

// outOfDate reports whether the node that sent top says that the client should ask another one.
func outOfDate(top *wire.Topology) bool {
	return slices.ContainsFunc(top.Nodes, func(n wire.NodeInfo) bool {
		return n.Bits&wire.NodeSelf != 0 && n.Bits&wire.NodeDraining != 0
	})
}

// leave moves the main connection from cn to another node, other than those in tried. It reports whether cn has stopped
// being the main connection, which is false if no other node answers.
func (c *Client) leave(ctx context.Context, cn *conn, tried ...uint64) bool {
	if !c.topology.hasSeveralNodes() { // the node may have refused the first request of this client
		if frames, err := cn.call(ctx, (&wire.Metadata{Select: wire.SelectAll}).AppendTo); err == nil {
			_, _ = c.learn(frames) // otherwise the client knows only the addresses given to Connect
		}
	}
	// moved takes the result of an attempt to connect, and reports whether cn is no longer the main connection.
	moved := func(other *conn, err error) bool {
		if err == nil && other.welcome.Node != cn.welcome.Node && !slices.Contains(tried, other.welcome.Node) {
			return c.replaceMain(cn, other)
		}
		return !c.isMain(cn)
	}
	if !c.isMain(cn) {
		return true
	}
	// Silent addresses are skipped, so that not every request waits for nodes that are down.
	if !c.topology.hasSeveralNodes() {
		return slices.ContainsFunc(c.candidates(cn.address), func(address string) bool {
			return !c.silent(address) && moved(c.connWithTimeout(ctx, address))
		})
	}
	return slices.ContainsFunc(c.nodesAfter(cn.welcome.Node), func(node uint64) bool {
		silent := c.connected(node) == nil && c.silent(c.addressOf(node))
		return !c.hangs(node) && !silent && moved(c.connToNode(ctx, node))
	})
}

func (c *Client) isMain(cn *conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.current == cn
}

// nodesAfter returns all nodes except the given one, in this client's own random order, rotated to begin after it.
func (c *Client) nodesAfter(node uint64) []uint64 {
	nodes := slices.SortedFunc(maps.Keys(c.topology.addresses()), func(a, b uint64) int {
		return cmp.Compare(maphash.Comparable(c.seed, a), maphash.Comparable(c.seed, b))
	})
	at := slices.Index(nodes, node)
	return slices.Concat(nodes[at+1:], nodes[:max(at, 0)])
}

// replaceMain makes other the main connection, if that is still cn. It returns false if cn stays.
func (c *Client) replaceMain(cn, other *conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current == cn && !other.isRemoved {
		c.cfg.logger.Info("the node reaches no leader: using another one", "address", cn.address, "other", other.address)
		c.avoidLocked(cn.welcome.Node)
		c.current = nil
		c.currentSet = make(chan struct{})
		c.useLocked(other)
		select {
		case c.replaced <- struct{}{}:
		default:
		}
	}
	return c.current != cn
}

// awaitLoss waits until the main connection is out of use, and returns it. It returns nil if the client is closed first.
func (c *Client) awaitLoss() *conn {
	for c.ctx.Err() == nil {
		c.mu.Lock()
		cn := c.lastMain
		lost := c.lastMain.isRemoved
		c.mu.Unlock()
		if lost {
			return cn
		}
		select {
		case <-cn.removed:
		case <-c.replaced:
		case <-c.ctx.Done():
		}
	}
	return nil
}
