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

// route has the state that a connection to another node of the mesh needs in addition to that of a client's connection.
// Its subscriptions are those of the other node's clients. That node checks their permissions, and counts their messages.
type route struct {
	ended    chan struct{} // closed when the route has ended
	accounts routeAccounts // only the reading goroutine uses it

	peer     peerAddresses
	sent     identityTable // guarded by mesh.mu
	received identityTable // only the reading goroutine uses it
	pings    sentPings
}

const (
	// routeUnsent is how many bytes may wait for another node, even if the limit for clients is lower. Above it, the route
	// ends and is dialled again.
	routeUnsent = 16 << 20
	// routeSilenceTimeout is how long another node may be silent. It sends a ping each second.
	routeSilenceTimeout = 10 * time.Second
)

func newRoute(s *Server, socket net.Conn, node uint64) *conn {
	c := newConn(s, socket, auth.Identity{})
	c.route = &route{ended: make(chan struct{}), accounts: make(routeAccounts)}
	c.unrestricted = true
	c.log = s.log.With(zap.Uint64("node", node))
	c.connected.Store(true)
	return c
}

// serveFrame serves a frame from the other node.
func (c *conn) serveFrame(o *protocol.Operation) {
	switch o.Verb {
	case protocol.VerbSub:
		c.subscribe(o)
	case protocol.VerbUnsub:
		c.unsub(string(o.SID), 0)
	case protocol.VerbPing:
		c.route.peer.notePing(o)
		c.server.guard.HeardVersion(pingVersion(o))
		c.sendFrame(&protocol.Operation{Verb: protocol.VerbPong})
	case protocol.VerbPong:
		c.route.pings.pong()
	case protocol.VerbPub, protocol.VerbPassed:
		if len(o.SID) > 0 { // no message, but the notice that this subscription may not get a record
			c.server.mesh.reportWithheld(o.SID)
			return
		}
		m := message{
			subject: o.Subject,
			reply:   o.Reply,
			head:    o.Head,
			data:    o.Data,
			group:   string(o.Queue),
			routed:  true,
			hold:    c.upload.Hold(),
		}
		if len(o.Shown) > 0 {
			m.recordSubject = o.Shown
		}
		delivered := c.server.router.deliver(&m)
		if !delivered && m.group != "" && o.Verb == protocol.VerbPub {
			// The last local member of the queue group has just left. Another node may still have one, so the message
			// is passed on. It goes as VerbPassed, which is not passed on a second time.
			m.routed = false
			m.reassigned = true
			c.server.router.deliver(&m)
		}
		c.mustPause = c.mustPause || m.senderShouldPause
	}
}

// forward sends a message to the other node: for one member of a group, or for its plain subscribers if queue is empty.
func (c *conn) forward(m *message, queue string) bool {
	if !c.route.pings.sentVersion(c.server.guard.Version()) {
		// The ACLs have changed since the last ping. A ping carries their version, so that the message does not
		// overtake a revocation on the other node.
		c.ping()
	}
	o := protocol.Operation{
		Verb:    protocol.VerbPub,
		Subject: m.subject,
		Shown:   m.recordSubject,
		Reply:   m.reply,
		Queue:   []byte(queue),
		Head:    m.head,
		Data:    m.data,
	}
	if m.reassigned {
		o.Verb = protocol.VerbPassed
	}
	if m.hold != nil && len(m.head)+len(m.data) > largeBuffer {
		return c.out.AddLarge(m.hold, func(b []byte) []byte { return protocol.AppendFrameStart(b, &o) }, m.head, m.data)
	}
	return c.out.Add(&m.senderShouldPause, func(b []byte) []byte { return protocol.AppendFrame(b, &o) })
}

func (c *conn) sendFrame(o *protocol.Operation) {
	c.out.Add(nil, func(b []byte) []byte { return protocol.AppendFrame(b, o) })
}

// ping returns a channel that is closed when the other node has served all frames so far.
func (c *conn) ping() <-chan struct{} {
	return c.route.pings.send(c.server.self.ping(), c.server.guard.Version(), c.sendFrame)
}

// checkRoute ends the route if the other node is silent or does not read. Otherwise it pings. It is called each second.
func (c *conn) checkRoute(now time.Time) {
	silent := now.Sub(c.lastHeard()) > routeSilenceTimeout && !c.upload.Queued()
	if silent || c.out.Stuck(now, routeSilenceTimeout) {
		c.drop(env.ClosedIdle, "the other node does not answer")
		return
	}
	c.ping()
}

// routeAccounts has the memory of the subscriptions on one route, by the name of their client.
type routeAccounts map[string]*memory.Account

// take charges bytes to a client of the other node, so that the client has one share of the budget whichever node it uses.
// A negative number gives bytes back.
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
