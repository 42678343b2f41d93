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

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/large"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/monitor"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Server serves the clients of one node.
type Server struct {
	node     Node
	log      *zap.Logger
	name     string // of the node
	ctx      context.Context
	cancel   context.CancelFunc
	ids      atomic.Uint64
	cutOff   atomic.Bool // see SetCutOff
	router   router
	roster   *roster.Roster
	usage    *quota.Book
	failures *failures.Book
	counts   *monitor.Counts
	done     sync.WaitGroup

	memory            *memory.Memory
	largeIn, largeOut *large.Pool     // messages from clients, and to them
	backlogs          sync.Map        // *backlog, by the id of the stream
	resuming          *memory.Account // stored consumers that wait for their start

	self  ownAddresses
	quiet context.Context // ends after ctx, when the consumers have told their clients
	hush  context.CancelFunc
	alive context.Context // ends with Disconnect
	die   context.CancelFunc

	mesh       mesh
	tails      *tailSet
	publishers *inside.Pool
	queueing   sync.WaitGroup // the goroutines of conn.serveQueue, which end with publishers

	mu      sync.Mutex // guards the fields below
	conns   map[*conn]struct{}
	streams map[uint64]*stream // by id
	pushing map[*consumer]struct{}
	ended   bool
}

// New returns a server. name is what clients show as the name of the server.
func New(node Node, name string, log *zap.Logger) *Server {
	s := &Server{node: node, log: log, name: name, conns: make(map[*conn]struct{}), streams: make(map[uint64]*stream),
		pushing: make(map[*consumer]struct{}), counts: monitor.NewCounts()}
	s.memory, s.roster, s.usage, s.failures = node.Shared()
	s.largeIn = large.NewPool(&s.memory.LargeTransit)
	s.largeOut = large.NewPool(&s.memory.LargeOut)
	s.tails = newTailSet(TailServer{Catalog: node.Catalog, Pass: s.router.passNew, Pause: pause, Large: s.largeOut, Done: &s.done, Logger: log,
		Log: func(stream uint64, partition uint32) (TailLog, error) { return node.Log(stream, partition) }})
	s.resuming = s.memory.State.Open()
	s.alive, s.die = context.WithCancel(context.Background())
	s.publishers = node.Publishers()
	s.mesh.init(s)
	s.self = AddressesOf(node)
	s.quiet, s.hush = context.WithCancel(context.Background())
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.done.Go(s.watch)
	s.done.Go(s.tend)
	return s
}

// Secured is a connection after its TLS handshake, with the identity that the client's certificate gives.
type Secured func() (net.Conn, auth.Identity, error)

// Serve serves a client until its connection ends, and closes the connection. secure makes the TLS handshake, which comes after the first line of
// the server; it is nil in a node without TLS.
func (s *Server) Serve(socket net.Conn, id auth.Identity, secure Secured) {
	c := newConn(s, socket, id)
	s.failures.WatchLink(socket, id)
	c.news.side = s.self.sideOf(socket)
	c.news.addresses, c.news.payload = s.addresses(false)[c.news.side], s.maxPayload()
	info := c.info(secure != nil, c.news.addresses, false)
	if secure != nil {
		if _, err := io.WriteString(socket, info); err != nil {
			_ = socket.Close()
			return
		}
		var err error
		c.socket, c.identity, err = secure()
		if err != nil {
			_ = socket.Close()
			return
		}
	}
	c.rights = s.node.Rights(c.identity)
	c.open = c.rights == nil
	if secure == nil {
		c.out.Begin([]byte(info), 0)
	}
	s.run(c)
}

// ServeInside serves a client of another node, which has found out who it is.
func (s *Server) ServeInside(socket net.Conn, id auth.Identity) {
	c := newConn(s, socket, id)
	c.inside = true
	c.rights = s.node.Rights(id)
	c.state = s.memory.State.OpenForPeer()
	c.open = c.rights == nil
	c.ownAccounts()
	c.paced.Meter.Store(s.usage.Meter(id.Principal()))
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
	defer s.done.Done()
	defer s.forget(c)
	if !c.inside && c.route == nil {
		c.counts = s.counts.Add(c.id, c.holds)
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
	o.Token, o.Password = "", ""
	if !c.inside {
		o.Hops = 0
	}
	c.options = o
	c.headers.Store(o.Headers)
	if c.server.node.Secure() && !c.connected.Load() {
		c.deciding.Lock()
		defer c.deciding.Unlock()
		if err := c.identify(token); err != nil {
			c.refusedWith("Connect", wire.About{}, err)
			c.log.Info("a client is not known", zap.Error(err))
			if later := env.Retriable(err); later != nil { // clients stop reconnecting after errAuthorization
				return protocol.Error(later.Message)
			}
			return errAuthorization
		}
		c.ownAccounts()
		c.rights = c.server.node.Rights(c.identity)
		if err := c.countConnection(); err != nil {
			c.refused(wire.CodeLimit.String(), err.Error(), wire.About{})
			return err
		}
	}
	if !c.connected.Swap(true) {
		c.enroll()
		c.log.Debug("client connected", zap.String("name", o.Name), zap.String("software", o.Lang+" "+o.Version))
	}
	return nil
}

// StreamsChanged tells the server that streams have begun to serve on this node, have changed, have another leader, or were deleted.
func (s *Server) StreamsChanged() {
	s.tails.changed()
	s.mu.Lock()
	streams := slices.Collect(maps.Values(s.streams))
	s.mu.Unlock()
	for _, one := range streams {
		if !one.log.Leads() {
			one.followed.Store(true)
		}
		for _, k := range one.allRunning() {
			k.wake() // it ends if the stream is gone, or another node leads it
		}
	}
}

// tend looks after the streams each second. It releases those that are stale, and starts the consumers that work without being asked.
func (s *Server) tend() {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.ctx.Done():
			return
		}
		s.mu.Lock()
		maps.DeleteFunc(s.streams, func(_ uint64, one *stream) bool { return one.held.Stale() })
		s.mu.Unlock()
		s.forgetBacklogs()
		for _, st := range s.node.Catalog().Living() {
			s.resume(st)
		}
	}
}

// Disconnect closes all connections without a word, and takes no more. Messages on their way to streams may be lost. Close must follow.
func (s *Server) Disconnect() {
	s.mu.Lock()
	s.ended = true
	s.mu.Unlock()
	for _, c := range s.all() {
		c.hangUp()
	}
	s.die()
}

// add counts a connection, unless the server is closed. The caller calls forget and done.Done.
func (s *Server) add(c *conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended {
		s.conns[c] = struct{}{}
		s.done.Add(1)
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

// watch looks at the connections from time to time.
func (s *Server) watch() {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			limits := s.node.Limits()
			lists := s.addresses(false)
			payload := s.maxPayload()
			for _, c := range s.all() {
				if c.news.update(lists, payload) {
					c.say(c.info(s.node.Secure(), c.news.addresses, false))
				}
				c.batches.forget(now.Add(-batchPatience))
				c.look(now, &limits)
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

// Close disconnects all clients. What they have published is answered before, if that does not take longer than ctx.
func (s *Server) Close(ctx context.Context) {
	defer s.queueing.Wait()
	defer s.publishers.Close()
	s.mu.Lock()
	s.ended = true
	streams := slices.Collect(maps.Values(s.streams))
	s.mu.Unlock()
	others := s.addresses(true)
	for _, c := range s.all() {
		if c.news.wanted.Swap(false) {
			c.say(c.info(s.node.Secure(), others[c.news.side], true))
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
	defer time.AfterFunc(lastWrites, s.hush).Stop()
	for _, one := range streams {
		for _, k := range one.allRunning() {
			<-k.stopped
		}
	}
	s.hush()
	s.done.Wait()
}

// lastWrites is how long a client may take to read its last answers.
const lastWrites = 3 * time.Second

func (s *Server) stopping() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ended
}

// hangUp closes the connection.
func (c *conn) hangUp() { _ = c.socket.Close() }
