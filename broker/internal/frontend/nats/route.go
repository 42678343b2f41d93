package nats

import (
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
)

// route is what a connection of the mesh has besides the fields of a client's. Its subscriptions are those of the other node's clients. That node
// checks their rights, and counts their messages.
type route struct {
	ended    chan struct{} // closed when the route has ended
	accounts routeAccounts // only the reading goroutine uses it

	peer      peerAddresses
	sent, got identityTable // mesh.mu guards sent; only the reading goroutine uses got
	pings     sentPings
}

const (
	// routeUnsent is how many bytes may wait for another node, even if clients may have less. Beyond the limit the route ends, and begins anew.
	routeUnsent = 16 << 20
	// routeSilence is how long another node may be silent. It sends a ping each second.
	routeSilence = 10 * time.Second
)

func newRoute(s *Server, socket net.Conn, node uint64) *conn {
	c := newConn(s, socket, auth.Identity{})
	c.route = &route{ended: make(chan struct{}), accounts: make(routeAccounts)}
	c.open = true
	c.log = s.log.With(zap.Uint64("node", node))
	c.connected.Store(true)
	return c
}

// routed serves a frame from the other node.
func (c *conn) routed(o *protocol.Operation) {
	switch o.Verb {
	case protocol.VerbSub:
		c.subscribe(o)
	case protocol.VerbUnsub:
		c.unsub(string(o.SID), 0)
	case protocol.VerbPing:
		c.route.peer.heard(o)
		c.server.guard.HeardVersion(pingVersion(o))
		c.frame(&protocol.Operation{Verb: protocol.VerbPong})
	case protocol.VerbPong:
		c.route.pings.pong()
	case protocol.VerbPub, protocol.VerbPassed:
		if len(o.SID) > 0 {
			c.server.mesh.withheld(o.SID)
			return
		}
		m := message{subject: o.Subject, reply: o.Reply, head: o.Head, data: o.Data, group: string(o.Queue), routed: true, hold: c.upload.Hold()}
		if len(o.Shown) > 0 {
			m.shown = o.Shown
		}
		if !c.server.router.deliver(&m) && m.group != "" && o.Verb == protocol.VerbPub { // the last member here has just left, and another node may have one
			m.routed, m.passed = false, true
			c.server.router.deliver(&m)
		}
		c.ahead = c.ahead || m.ahead
	}
}

// forward sends a message to the other node: for one member of a group, or for its plain subscribers if queue is empty.
func (c *conn) forward(m *message, queue string) bool {
	if !c.route.pings.told(c.server.guard.Version()) { // the message must not overtake a revocation
		c.ping()
	}
	o := protocol.Operation{Verb: protocol.VerbPub, Subject: m.subject, Shown: m.shown, Reply: m.reply, Queue: []byte(queue), Head: m.head, Data: m.data}
	if m.passed {
		o.Verb = protocol.VerbPassed
	}
	if m.hold != nil && len(m.head)+len(m.data) > largeBuffer {
		return c.out.AddLarge(m.hold, func(b []byte) []byte { return protocol.AppendFrameStart(b, &o) }, m.head, m.data)
	}
	return c.out.Add(&m.ahead, func(b []byte) []byte { return protocol.AppendFrame(b, &o) })
}

func (c *conn) frame(o *protocol.Operation) {
	c.out.Add(nil, func(b []byte) []byte { return protocol.AppendFrame(b, o) })
}

// ping returns a channel that is closed when the other node has served all frames so far.
func (c *conn) ping() <-chan struct{} {
	return c.route.pings.send(c.server.self.ping(), c.server.guard.Version(), c.frame)
}

// lookAtRoute ends the route if the other node does not do its part. It is called each second.
func (c *conn) lookAtRoute(now time.Time) {
	if now.Sub(c.lastHeard()) > routeSilence && !c.upload.Queued() || c.out.Stuck(now, routeSilence) {
		c.drop(env.ClosedIdle, "the other node does not answer")
		return
	}
	c.ping()
}

// routeAccounts has the memory of the subscriptions on one route, by the name of their client.
type routeAccounts map[string]*memory.Account

// take counts bytes for a client of the other node, so that it has one share for all nodes. A negative number gives
// bytes back.
func (all routeAccounts) take(from *memory.Budget, owner string, bytes int64) error {
	a := all[owner]
	if a == nil {
		a = from.OpenForPeer().For(owner)
		all[owner] = a
	}
	err := a.Take(bytes)
	if a.Held() == 0 {
		delete(all, owner)
	}
	return err
}
