package client

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// A node that hangs cannot tell its clients that other nodes lead now. So every node reports in HEALTH frames which nodes
// are unhealthy ("sick"), and which of them hang. To get such reports, a client whose only node is unusually late
// connects to a second one. The client then ends those conversations with the sick node that another node can serve. It
// keeps the connection, and the other conversations.

const (
	// lateAfter is how long a node is silent, in addition to two round trips, before the client asks another one.
	lateAfter = 250 * time.Millisecond
	// The client polls for new leaders at a tenth of the time since a node began to hang, within these limits.
	minLeaderPoll = 20 * time.Millisecond
	maxLeaderPoll = time.Second
	// deposedWithin is the time within which a running leader notices that it was deposed, or sends its clients away.
	deposedWithin = 10 * time.Second
)

// noteHealth handles a HEALTH frame. It moves work away from each node that has become sick or has begun to hang.
func (c *Client) noteHealth(from *conn, h wire.Health) {
	c.mu.Lock()
	before := c.sickLocked()
	from.sick = h.Sick
	now := c.sickLocked()
	c.mu.Unlock()
	for node, hangs := range now {
		hung, known := before[node]
		beginsToHang := hangs && !hung
		worse := !known || beginsToHang
		if cn := c.connected(node); cn != nil && worse {
			c.cfg.logger.Info("a node is sick: using the others", "address", cn.address, "hangs", hangs)
			c.spawn(func() { cn.evacuate(hangs) })
		}
	}
}

// sickLocked returns the nodes that any node calls sick, and whether each hangs.
func (c *Client) sickLocked() (sick map[uint64]bool) {
	for _, cn := range c.conns {
		for _, n := range cn.sick {
			if sick == nil {
				sick = make(map[uint64]bool)
			}
			sick[n.ID] = sick[n.ID] || n.Hangs
		}
	}
	return sick
}

func (c *Client) healthOf(node uint64) (sick, hangs bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	hangs, sick = c.sickLocked()[node]
	return sick, hangs
}

func (c *Client) hangs(node uint64) bool {
	_, hangs := c.healthOf(node)
	return hangs
}

// currentPlace returns the leader and replicas of a partition. If the leader hangs and can be replaced, it asks other
// nodes first.
func (c *Client) currentPlace(st *stream, partition uint32) place {
	_, at := st.placeOf(partition)
	if len(at.replicas) <= 2 {
		// With one or two replicas, the others have no majority without the leader, so no new leader can exist.
		return at
	}
	needsLeader := at.leader == 0 || c.hangs(at.leader)
	if needsLeader && slices.ContainsFunc(at.replicas, c.hangs) {
		c.refreshPlaces(st, partition)
		_, at = st.placeOf(partition)
	}
	return at
}

// evacuate moves the subscriptions away from a sick node. If the node hangs, it also moves requests, producers and members.
func (cn *conn) evacuate(hangs bool) {
	c := cn.c
	if hangs && !c.leave(c.ctx, cn) {
		return
	}
	for corr, h := range cn.conversations() {
		switch h := h.(type) {
		case *readSession:
			if h.hasBetterNode() {
				cn.abandon(corr, h, wire.OpUnsub)
			}
		case *streamWatch:
			if hangs {
				cn.abandon(corr, h, wire.OpUnsub)
			}
		case *call:
			if hangs && h.reads.Load() {
				cn.abandon(corr, h, 0)
			}
		}
	}
	// Producers and members can only move to a new leader. Poll for one as long as the node hangs.
	if !hangs {
		return
	}
	cn.evacuating.Lock()
	defer cn.evacuating.Unlock()
	began := time.Now()
	for c.hangs(cn.welcome.Node) && !cn.retired.Load() {
		if c.pause(c.ctx, min(max(time.Since(began)/10, minLeaderPoll), maxLeaderPoll)) != nil {
			return
		}
		cn.followLeaders()
	}
}

// hasBetterNode reports whether the client reaches a healthy node that has a partition of the subscription.
func (rs *readSession) hasBetterNode() bool {
	c := rs.s.c
	return slices.ContainsFunc(c.rankNodes(c.topology.matchingPlaces(rs.s.filter)), func(node uint64) bool {
		if sick, _ := c.healthOf(node); sick {
			return false
		}
		_, err := c.connToNode(c.ctx, node)
		return err == nil
	})
}

// followLeaders asks other nodes for the leaders of the producers and members here, and moves those that have a new one.
func (cn *conn) followLeaders() {
	var all sync.WaitGroup
	defer all.Wait()
	follow := func(corr uint32, h handler, st *stream, partition uint32, end wire.Op) {
		all.Go(func() {
			if at := cn.c.currentPlace(st, partition); at.leader != 0 && at.leader != cn.welcome.Node {
				cn.abandon(corr, h, end)
			}
		})
	}
	for corr, h := range cn.conversations() {
		switch h := h.(type) {
		case *session:
			follow(corr, h, h.p.stream, h.p.partition, wire.OpClose)
		case *memberSession:
			follow(corr, h, h.p.stream, h.p.number, wire.OpUnsub)
		}
	}
}

func (cn *conn) conversations() map[uint32]handler {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	return maps.Clone(cn.table)
}

// abandon ends a conversation as if the node had answered NOT_LEADER, so that its handler retries at another node. It
// tells the node with a frame of the op end, unless end is 0.
func (cn *conn) abandon(corr uint32, h handler, end wire.Op) {
	cn.dispatching.Lock()
	defer cn.dispatching.Unlock()
	if !cn.has(corr, h) {
		return
	}
	if _, member := h.(*memberSession); member {
		defer cn.leaveLater(corr)
	} else if end != 0 {
		cn.sendClose(end, corr)
	}
	// Pass the handler a made-up ERROR, so that it takes the same path as after a real NOT_LEADER.
	e := wire.Error{Code: wire.CodeNotLeader, Bits: wire.ErrorRetriable | wire.ErrorEndsCorr, Message: "the node is sick"}
	_ = h.frame(cn, wire.Frame{Op: wire.OpError, Corr: corr, Body: e.AppendTo(nil, corr)[wire.HeaderBytes:]}, nil)
}

func (cn *conn) has(corr uint32, h handler) bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	return cn.table[corr] == h
}

// leaveLater ends the conversation of a member, unless the node does so first. If the member left at once, a leader that
// does not know yet that it was deposed would give its work to other members. The caller holds cn.dispatching.
func (cn *conn) leaveLater(corr uint32) {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	cn.table[corr] = leftMember{ignored{corr}}
	time.AfterFunc(deposedWithin, func() {
		if cn.has(corr, leftMember{ignored{corr}}) {
			cn.sendClose(wire.OpUnsub, corr)
		}
	})
}

// leftMember is an ignored conversation of a member. An OK does not end it, because that is the answer to its CONSUME.
type leftMember struct{ ignored }

func (l leftMember) frame(cn *conn, f wire.Frame, own *buffer) error {
	if f.Op == wire.OpOK {
		return nil
	}
	return l.ignored.frame(cn, f, own)
}

// watchSilence runs until the connection ends. If this is the client's only one and an answer is late, it connects to
// another node. A reader always does, because it cannot tell whether records are late.
func (cn *conn) watchSilence() {
	c := cn.c
	seen := uint64(0)
	failures := 0
	for {
		c.mu.Lock()
		alone := len(c.conns) == 1
		c.mu.Unlock()
		wait := (lateAfter + 2*cn.roundTrip()) << min(failures, 8)
		if !alone || !c.topology.hasSeveralNodes() {
			wait = readerSilence
		} else if answerLate := cn.awaitsAnswer() && cn.received.Load() == seen; answerLate || cn.hasReaders() {
			others := c.nodesAfter(cn.welcome.Node)
			node := others[failures%len(others)]
			if _, err := c.search(c.ctx, node, c.addressOf(node)); err != nil {
				failures++
			} else {
				failures = 0
			}
		}
		seen = cn.received.Load()
		select {
		case <-time.After(wait):
		case <-cn.dead:
			return
		}
	}
}
