package nats

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/monitor"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Server is the NATS front end of a node. It needs a port of its own, because the server speaks first.
type Server struct {
	*env.Env
	guard    *access.Guard
	peers    *peer.Peers
	replicas *replica.Replicas
	engine   *engine.Engine
	port     *port.Port
	loopback *inside.Loopback

	started atomic.Bool // Listen has set the fields below
	cutOff  atomic.Bool // the node is partitioned from the other nodes

	log      *zap.Logger
	name     string       // of the node
	listener sys.Listener // nil: the node only serves clients of other nodes
	external sys.Listener // for outside clients; nil if there is none
	self     ownAddresses
	ids      atomic.Uint64
	router   router
	mesh     mesh
	tails    *tailSet
	counts   *monitor.Counts

	largeIn, largeOut *large.Pool     // messages from clients, and to them
	backlogs          sync.Map        // *backlog, by the id of the stream
	resuming          *memory.Account // stored consumers that wait for their start
	publishers        *inside.Pool

	ctx              context.Context // ends with Stop
	cancel           context.CancelFunc
	consumersStopped context.Context // ends after ctx, when the consumers have told their clients
	endConsumerWait  context.CancelFunc
	alive            context.Context // ends with Disconnect
	endAlive         context.CancelFunc

	tasks      env.Tasks      // the goroutines of the listeners and their clients, and of LinkLost
	queueing   sync.WaitGroup // those of conn.serveQueue, which end with publishers
	goroutines sync.WaitGroup // all other goroutines, and the connections

	mu      sync.Mutex // guards the fields below
	conns   map[*conn]struct{}
	streams map[uint64]*stream // by id
	pushing map[*consumer]struct{}
	ended   bool
}

// New returns the Server of a node. It starts nothing.
func New(nodeEnv *env.Env, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas, en *engine.Engine, pt *port.Port,
	loopback *inside.Loopback) *Server {
	s := &Server{
		Env:      nodeEnv,
		guard:    gd,
		peers:    ps,
		replicas: rs,
		engine:   en,
		port:     pt,
		loopback: loopback,
		conns:    make(map[*conn]struct{}),
		streams:  make(map[uint64]*stream),
		pushing:  make(map[*consumer]struct{}),
	}
	ps.Offer(peer.ForNATS, s.acceptLink)
	ps.Offer(peer.ForNATSRoute, s.acceptRoute)
	return s
}

// start initializes the server and starts its goroutines. The node's identity and the listeners must be set.
func (s *Server) start() {
	s.log = s.Log.Named("nats")
	s.name = nameOf(s.Identity.Node)
	s.self = s.announced()
	s.mesh.init(s)
	s.tails = newTailSet(s)
	s.counts = monitor.NewCounts()
	s.largeIn = large.NewPool(&s.Memory.LargeTransit)
	s.largeOut = large.NewPool(&s.Memory.LargeOut)
	s.resuming = s.Memory.State.Open()
	s.publishers = s.loopback.NewPool(native.NATSClientName)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.consumersStopped, s.endConsumerWait = context.WithCancel(context.Background())
	s.alive, s.endAlive = context.WithCancel(context.Background())
	s.goroutines.Go(s.checkConnections)
	s.goroutines.Go(s.maintainStreams)
	if s.listener != nil && s.Clustered {
		s.keepRoutes()
	}
	s.started.Store(true)
}

// serveClient serves a client until its connection ends, and closes the connection.
func (s *Server) serveClient(socket sys.Conn) {
	const leaving = false
	c := newConn(s, socket, access.Anonymous(socket.RemoteAddr()))
	s.Failures.WatchLink(socket, c.identity)
	c.lastInfo.side = s.SideOf(socket.LocalAddr())
	c.lastInfo.addresses = s.addresses(leaving)[c.lastInfo.side]
	c.lastInfo.payload = s.maxPayload()
	info := c.info(c.lastInfo.addresses, leaving)
	if s.secure() { // the TLS handshake comes after the first line of the server
		_, err := io.WriteString(socket, info)
		if err == nil {
			c.socket, c.identity, err = s.shakeHands(socket)
		}
		if err != nil {
			_ = socket.Close()
			return
		}
	} else {
		c.out.Begin([]byte(info), 0)
	}
	c.rights = s.rightsOf(c.identity)
	c.unrestricted = c.rights == nil
	s.run(c)
}

// serveLink serves a client of another node over a link. That node has already authenticated the client.
func (s *Server) serveLink(socket net.Conn, id auth.Identity) {
	c := newConn(s, socket, id)
	c.isLink = true
	c.rights = s.rightsOf(id)
	c.state = s.Memory.State.OpenForPeer()
	c.unrestricted = c.rights == nil
	c.ownAccounts()
	c.pacer.Meter.Store(s.Usage.Meter(id.Principal()))
	c.connected.Store(true)
	s.run(c)
}

// run serves a connection until it has ended and is closed.
func (s *Server) run(c *conn) {
	if !s.add(c) {
		c.out.Stop()
		c.hangUp()
		return
	}
	defer s.goroutines.Done()
	defer s.forget(c)
	if !c.isLink && c.route == nil {
		c.counts = s.counts.Add(c.id, c.usage)
		defer s.counts.Remove(c.counts)
	}
	var writing sync.WaitGroup
	writing.Go(c.write)
	c.read()
	writing.Wait()
	c.spare.Close()
}

// errAuthorization refuses a client that the node does not know.
const errAuthorization = protocol.Error("Authorization Violation")

// refusalOfUnknown returns what a client is told if the node cannot identify it.
func refusalOfUnknown(err error) protocol.Error {
	if later := env.Retriable(err); later != nil { // clients stop reconnecting after errAuthorization
		return protocol.Error(later.Message)
	}
	return errAuthorization
}

// connect serves CONNECT.
func (c *conn) connect(given []byte) error {
	o := protocol.Options{Verbose: true, Echo: true}
	if err := json.Unmarshal(given, &o); err != nil {
		return protocol.ErrParser
	}
	token := o.Token
	if token == "" { // many programs only know a name and a password
		token = o.Password
	}
	o.Token = ""
	o.Password = ""
	if !c.isLink {
		o.Hops = 0
	}
	c.options = o
	c.headers.Store(o.Headers)
	if c.server.secure() && !c.connected.Load() {
		c.authMu.Lock()
		defer c.authMu.Unlock()
		if err := c.identify(token); err != nil {
			c.countRefusalOf("Connect", wire.About{}, err)
			c.log.Info("a client is not known", zap.Error(err))
			return refusalOfUnknown(err)
		}
		c.ownAccounts()
		c.rights = c.server.rightsOf(c.identity)
		if err := c.countConnection(); err != nil {
			c.countRefusal(wire.CodeLimit.String(), err.Error(), wire.About{})
			return err
		}
	}
	if !c.connected.Swap(true) {
		c.enroll()
		c.log.Debug("client connected", zap.String("name", o.Name), zap.String("software", o.Lang+" "+o.Version))
	}
	return nil
}

// StreamsChanged tells the server that streams have begun to serve on this node, have changed, have another leader, or
// were deleted. It does not block.
func (s *Server) StreamsChanged() {
	if s.started.Load() {
		s.Requests.Go(s.followStreams)
	}
}

// followStreams has the tails and the consumers look at their streams again.
func (s *Server) followStreams() {
	s.tails.changed()
	s.mu.Lock()
	streams := slices.Collect(maps.Values(s.streams))
	s.mu.Unlock()
	for _, one := range streams {
		if !one.log.Leads() {
			one.wasFollower.Store(true)
		}
		for _, k := range one.allRunning() {
			k.wake() // it ends if the stream is gone, or another node leads it
		}
	}
}

// maintainStreams looks after the streams each second. It releases those that are stale, and starts the consumers that
// work without being asked.
func (s *Server) maintainStreams() {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.ctx.Done():
			return
		}
		s.mu.Lock()
		maps.DeleteFunc(s.streams, func(_ uint64, one *stream) bool { return one.rules.Stale() })
		s.mu.Unlock()
		s.forgetBacklogs()
		for _, st := range s.Catalog.State().Living() {
			s.resumeConsumers(st)
		}
	}
}

// Disconnect closes the listeners and all connections, and tells the clients nothing. Messages on their way to streams may
// be lost. Stop must follow.
func (s *Server) Disconnect() {
	if !s.started.Load() {
		return
	}
	s.closeListeners()
	s.mu.Lock()
	s.ended = true
	s.mu.Unlock()
	for _, c := range s.all() {
		c.hangUp()
	}
	s.endAlive()
}

// add counts a connection, unless the server is closed. The caller calls forget and goroutines.Done.
func (s *Server) add(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.conns[c] = struct{}{}
		s.goroutines.Add(1)
	}
	return !s.ended
}

func (s *Server) forget(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

func (s *Server) all() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.conns))
}

// checkConnections checks each connection once a second: its timeouts, its permissions, and whether it needs a new INFO.
func (s *Server) checkConnections() {
	const leaving = false
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			limits := s.Config()
			lists := s.addresses(leaving)
			payload := s.maxPayload()
			for _, c := range s.all() {
				if c.lastInfo.update(lists, payload) {
					c.say(c.info(c.lastInfo.addresses, leaving))
				}
				c.batches.dropIdle(now.Add(-batchTimeout))
				c.checkDeadlines(now, limits)
				c.recheck()
				c.releaseIdlePublisher()
				if s.cutOff.Load() && c.needsStreams() {
					c.sendAway()
				}
			}
		case <-s.ctx.Done():
			return
		}
	}
}

// Stop disconnects all clients. It first answers what they have published, until ctx ends. It may be called again.
func (s *Server) Stop(ctx context.Context) {
	if !s.started.Load() {
		return
	}
	s.closeListeners()
	defer s.tasks.End()
	defer s.queueing.Wait()
	defer s.publishers.Close()
	s.mu.Lock()
	s.ended = true
	streams := slices.Collect(maps.Values(s.streams))
	s.mu.Unlock()
	const leaving = true
	others := s.addresses(leaving)
	for _, c := range s.all() {
		if c.lastInfo.acceptsUpdates.Swap(false) {
			c.say(c.info(others[c.lastInfo.side], leaving))
		}
		_ = c.socket.SetReadDeadline(time.Now()) // the reading goroutine ends the connection
	}
	s.tails.close()
	s.cancel()
	stop := context.AfterFunc(ctx, func() {
		for _, c := range s.all() {
			c.hangUp()
		}
	})
	defer stop()
	defer time.AfterFunc(lastWritesTimeout, s.endConsumerWait).Stop()
	for _, one := range streams {
		for _, k := range one.allRunning() {
			<-k.stopped
		}
	}
	s.endConsumerWait()
	s.goroutines.Wait()
}

// lastWritesTimeout is how long a client may take to read its last answers.
const lastWritesTimeout = 3 * time.Second

func (s *Server) stopping() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ended
}

// hangUp closes the connection.
func (c *conn) hangUp() { _ = c.socket.Close() }
