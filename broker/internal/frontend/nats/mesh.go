package nats

import (
	"io"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// mesh has one route to each other node. Every node tells all others what its clients subscribe to, and
// the others put these subscriptions into their routers. So the node of a publisher decides alone who
// gets a message, and which member of a group. It sends the message once to each node with plain
// subscribers, and once for each group whose chosen member is there.
//
// A route carries subscriptions and messages in one order. So a node that gets a request already knows
// the subscription to its reply subject.
//
// As in NATS, a message arrives at most once. Messages for a route that breaks are lost. The next route
// begins with all subscriptions.
type mesh struct {
	server *Server
	wake   chan struct{} // has dialMissing look for missing routes

	mu      sync.Mutex               // guards the fields below; taken before conn.out
	self    uint64                   // the number of this node if it dials the others, or 0
	routes  map[uint64]*conn         // by the number of the other node
	dialing map[uint64]struct{}      // nodes for which dial runs
	subs    map[*subscription][]byte // those of this node's clients, with their sids on routes
	sids    uint64                   // the last sid that was assigned
}

const (
	// redialInterval is how often a node tries to get a route that is missing.
	redialInterval = 250 * time.Millisecond
	// accepted is the byte with which a node accepts a route.
	accepted = '+'
)

func (m *mesh) init(s *Server) {
	m.server = s
	m.wake = make(chan struct{}, 1)
	m.routes = make(map[uint64]*conn)
	m.dialing = make(map[uint64]struct{})
	m.subs = make(map[*subscription][]byte)
}

// keepRoutes has the server keep a route to each other node until it stops. Only nodes that listen for clients call it, so
// a cluster without such nodes has no routes. Call it before serveRoute.
func (s *Server) keepRoutes() {
	s.mesh.mu.Lock()
	s.mesh.self = s.Identity.Node
	s.mesh.mu.Unlock()
	s.goroutines.Go(s.mesh.dialMissing)
}

// serveRoute serves a route that another node has dialled, until it ends. If both nodes dial, the route dialled by the
// node with the lower number wins.
func (s *Server) serveRoute(socket net.Conn, from uint64) {
	s.mesh.mu.Lock()
	self := s.mesh.self
	s.mesh.mu.Unlock()
	defer socket.Close()
	dialsItself := self != 0 && self < from
	if dialsItself || s.stopping() {
		// This node refuses the route, and dials at once instead of at the next tick.
		signal(s.mesh.wake)
		return
	}
	if _, err := socket.Write([]byte{accepted}); err == nil {
		s.mesh.serve(socket, from)
	}
}

// dialMissing dials the nodes to which there is no route.
func (m *mesh) dialMissing() {
	tick := time.NewTicker(redialInterval)
	defer tick.Stop()
	for {
		others := m.server.otherNodes()
		m.mu.Lock()
		for _, node := range others {
			if _, busy := m.dialing[node]; !busy && m.routes[node] == nil {
				m.dialing[node] = struct{}{}
				m.server.goroutines.Go(func() { m.dial(node) })
			}
		}
		for node := range m.dialing {
			if c := m.routes[node]; c != nil && !slices.Contains(others, node) { // the node was removed from the cluster
				c.hangUp()
			}
		}
		m.mu.Unlock()
		select {
		case <-tick.C:
		case <-m.wake:
		case <-m.server.ctx.Done():
			return
		}
	}
}

// dial connects to a node, and serves the route until it ends.
func (m *mesh) dial(node uint64) {
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.dialing, node)
	}()
	socket, err := m.server.dialRoute(m.server.ctx, node)
	if err != nil {
		m.server.log.Debug("there is no route to another node", zap.Uint64("node", node), zap.Error(err))
		return
	}
	defer socket.Close()
	_ = socket.SetReadDeadline(time.Now().Add(lastWritesTimeout))
	var answer [1]byte
	// The other node closes without accepting if it is starting or stopping, or if it dials this node itself.
	if _, err := io.ReadFull(socket, answer[:]); err != nil || answer[0] != accepted {
		return
	}
	_ = socket.SetReadDeadline(time.Time{})
	m.serve(socket, node)
}

// serve serves a route until it ends. It replaces an earlier route to the node, which may have restarted
// without closing it.
func (m *mesh) serve(socket net.Conn, node uint64) {
	c := newRoute(m.server, socket, node)
	// Listing the subscriptions and registering the route happen under one lock, so that the other node misses no
	// announce or withdraw.
	m.mu.Lock()
	var first []byte
	for s, sid := range m.subs {
		first = protocol.AppendFrame(first, s.announcement(sid, c.route))
	}
	c.out.Begin(first, int64(len(first))+routeUnsent)
	c.ping() // with the address of this node
	old := m.routes[node]
	m.routes[node] = c
	m.mu.Unlock()
	if old != nil {
		old.out.Stop()
		old.hangUp()
	}
	c.log.Debug("a route has begun")
	m.server.run(c)
	c.log.Debug("a route has ended")
	m.mu.Lock()
	// A newer route may have replaced this one.
	if m.routes[node] == c {
		delete(m.routes, node)
	}
	m.mu.Unlock()
	close(c.route.ended)
}

// announcement returns the frame that tells the node at the other end of a route about the subscription.
func (s *subscription) announcement(sid []byte, on *route) *protocol.Operation {
	o := &protocol.Operation{Verb: protocol.VerbSub, Subject: []byte(s.filter), Queue: []byte(s.queue), SID: sid}
	if !s.conn.unrestricted { // a consumer on the other node has to know whether the client gets its record
		o.Head = on.sent.encode(s.conn.identity)
	}
	return o
}

// reportWithheld tells a subscriber that another node has not sent it a record.
func (m *mesh) reportWithheld(sid []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for s, other := range m.subs {
		if string(other) == string(sid) {
			s.reportWithheld()
		}
	}
}

// announce tells the other nodes of a new subscription.
func (m *mesh) announce(s *subscription) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sids++
	sid := strconv.AppendUint(nil, m.sids, 36)
	m.subs[s] = sid
	for _, c := range m.routes {
		c.sendFrame(s.announcement(sid, c.route))
	}
}

// withdraw tells the other nodes that a subscription has ended, if they know it.
func (m *mesh) withdraw(s *subscription) {
	m.mu.Lock()
	defer m.mu.Unlock()
	sid, known := m.subs[s]
	if !known {
		return
	}
	delete(m.subs, s)
	for _, c := range m.routes {
		c.sendFrame(&protocol.Operation{Verb: protocol.VerbUnsub, SID: sid})
	}
}

func (m *mesh) all() []*conn {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.routes))
}

// awaitRoutes waits until the other nodes know the subscriptions of this one, but not longer than pingWaitTimeout.
func (m *mesh) awaitRoutes() {
	routes := m.all()
	if len(routes) == 0 {
		return
	}
	pongs := make([]<-chan struct{}, len(routes))
	for i, c := range routes {
		pongs[i] = c.ping()
	}
	timeout := time.After(pingWaitTimeout)
	for i, c := range routes {
		select {
		case <-pongs[i]:
		case <-c.route.ended:
		case <-timeout:
			return
		}
	}
}
