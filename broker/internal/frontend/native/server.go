package native

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
)

// Server serves Tidewire's protocol on event loops.
type Server struct {
	*env.Env

	disk      *disk.Disk
	guard     *access.Guard
	peers     *peer.Peers
	replicas  *replica.Replicas
	consumers *consume.Consumers
	engine    *engine.Engine
	port      *port.Port

	takeMu     sync.Mutex  // held while a connection is given to a loop
	taking     atomic.Bool // set while takeMu is held for that, so that no loop waits in awaitWork
	loopsEnded bool        // the loops take no more connections; guarded by takeMu
	gnet       Loops
	started    bool
	loops      []*Loop
	loopMu     sync.Mutex // guards binding loops to gnet's
	readers    *readers
	// storeReaders serve the cursors that read from object storage, so that reads from the disk do not wait for them.
	storeReaders      *readers
	largeTopologySlot chan struct{} // holds one item while a long TOPOLOGY is made
	streamWatches     atomic.Int64  // how many streamWatch there are
	publications      sync.Pool
}

// New returns the Server of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas, cs *consume.Consumers,
	en *engine.Engine, pt *port.Port) *Server {
	srv := &Server{Env: nodeEnv, disk: dk, guard: gd, peers: ps, replicas: rs, consumers: cs, engine: en, port: pt}
	srv.largeTopologySlot = make(chan struct{}, 1)
	srv.publications.New = func() any { return new(publication) }
	for i := range port.Cores {
		srv.loops = append(srv.loops, newLoop(srv, i))
	}
	return srv
}

// Loops is the part of a *gnet.Client that the server uses.
type Loops interface {
	Start() error
	Stop() error
	EnrollContext(c net.Conn, ctx any) (gnet.Conn, error)
}

// loopHost is a host with its own event loops. The simulator is one, because gnet can wait only for real sockets.
type loopHost interface {
	Loops(h gnet.EventHandler, count int) Loops
}

// handler implements gnet's callbacks. OnOpen, OnTraffic and OnClose run on the connection's loop.
type handler struct {
	gnet.BuiltinEventEngine
	server *Server
}

// readBuffer is how many bytes a loop reads at a time. The answers to all frames in them leave with one write.
const readBuffer = 512 << 10

// OnOpen implements gnet.EventHandler. The acceptor has already admitted the connection.
func (s *handler) OnOpen(c gnet.Conn) ([]byte, gnet.Action) {
	e := c.Context().(*enrollment)
	e.opened = true
	l := s.server.loopOf(c.EventLoop())
	l.serve(func() {
		l.count.Accepted.Add(1)
		sess := newSession(l, c)
		c.SetContext(sess)
		if !e.Gateway {
			sess.side = s.server.SideOf(c.LocalAddr())
		}
		if e.TLS != nil {
			sess.secure(e)
		} else if e.Gateway {
			sess.identity = e.Identity
			sess.gateway = true
			sess.chargesReads = e.ChargesReads
			sess.log = s.server.Log.WithLazy(zap.Stringer("client", &sess.identity))
		}
	})
	return nil, gnet.None
}

// OnTraffic implements gnet.EventHandler.
func (s *handler) OnTraffic(c gnet.Conn) gnet.Action {
	sess := c.Context().(*session)
	l := sess.loop
	l.serve(func() {
		l.turnBegan = time.Now()
		sess.runRecovering((*session).received)
		l.flush()
	})
	l.awaitWorkNext()
	return gnet.None
}

// OnClose implements gnet.EventHandler.
func (s *handler) OnClose(c gnet.Conn, err error) gnet.Action {
	s.server.Connections.Add(-1)
	if sess, ok := c.Context().(*session); ok {
		sess.loop.serve(func() {
			sess.loop.turnBegan = time.Now()
			sess.runRecovering(func(s *session) { s.closed(err) })
		})
	}
	return gnet.None
}

// GatewayReaders is how many readers share the connection of a gateway.
const GatewayReaders = 128

// NATSClientName is the name of the native clients that publish for clients of NATS.
const NATSClientName = "NATS"

// Take gives a connection to a loop. It implements port.Native.
func (srv *Server) Take(c net.Conn, from port.Entrant) error {
	e := &enrollment{Entrant: from}
	sys.WithoutZone(c.LocalAddr())
	sys.WithoutZone(c.RemoteAddr())
	srv.takeMu.Lock() // gnet's choice of a loop is not safe for concurrent use
	defer srv.takeMu.Unlock()
	if srv.loopsEnded { // gnet would wait forever for a loop that has ended
		srv.Connections.Add(-1)
		return errors.Join(net.ErrClosed, c.Close())
	}
	srv.taking.Store(true)
	defer srv.taking.Store(false)
	for _, l := range srv.loops { // gnet may choose any
		l.interrupt()
	}
	_, err := srv.gnet.EnrollContext(c, e)
	if !e.opened {
		srv.port.CountUnserved(c.RemoteAddr(), err)
		srv.Connections.Add(-1)
	}
	return err
}

// enrollment is the context of a connection that is given to gnet. opened says whether gnet has called OnOpen, in which
// case it will call OnClose too.
//
// EnrollContext always closes the connection that it gets; the loop uses a duplicate of the socket. In gnet v2.10.2, two
// failures can occur here:
//   - The duplicate cannot be made, and EnrollContext returns an error.
//   - The loop's epoll refuses the duplicate. The loop closes it without an error, and does not call OnOpen.
//
// After its other errors, gnet would leave the duplicate open, so the node rules them out:
//   - Go sets TCP_NODELAY when it accepts, and gnet leaves the option alone (see StartLoops).
//   - The address comes from a socket, so gnet can parse it.
//   - The loops can be woken until the engine stops, which is later.
type enrollment struct {
	port.Entrant
	opened bool
}

// StartLoops starts gnet's loops, without a listener of their own.
func (srv *Server) StartLoops() (err error) {
	srv.readers = srv.newReaders(readerCount)
	srv.storeReaders = srv.newReaders(storeReaderCount)
	if host, ok := srv.Host.(loopHost); ok {
		srv.gnet = host.Loops(&handler{server: srv}, len(srv.loops))
		srv.started = true
		return srv.gnet.Start()
	}
	srv.gnet, err = gnet.NewClient(&handler{server: srv},
		gnet.WithNumEventLoop(len(srv.loops)),
		gnet.WithReadBufferCap(readBuffer),
		gnet.WithTCPNoDelay(gnet.TCPDelay), // Go has set TCP_NODELAY; this keeps gnet from changing it
		gnet.WithLogger(engineLog{srv.Log.Named("gnet").Sugar()}))
	if err == nil {
		err = srv.gnet.Start()
	}
	srv.started = err == nil
	return err
}

// engineLog is gnet's log. Its informational messages say nothing about the node, so they are logged as debug messages.
type engineLog struct{ *zap.SugaredLogger }

func (l engineLog) Infof(format string, args ...any) { l.Debugf(format, args...) }

// StopLoops ends the loops and their connections. The gateways are refused from then on. Only the first
// call does something.
func (srv *Server) StopLoops() error {
	srv.takeMu.Lock()
	runs := srv.started && !srv.loopsEnded
	srv.loopsEnded = true
	srv.takeMu.Unlock()
	if !runs {
		return nil
	}
	for _, l := range srv.loops {
		l.end()
	}
	return srv.gnet.Stop()
}

// StopReaders ends the reader goroutines. The loops must have ended.
func (srv *Server) StopReaders() {
	if srv.readers != nil {
		srv.readers.stop()
		srv.storeReaders.stop()
	}
}

// loopOf returns the loop for one of gnet's event loops. The first call for an event loop binds it to one that is free.
func (srv *Server) loopOf(events gnet.EventLoop) *Loop {
	srv.loopMu.Lock()
	defer srv.loopMu.Unlock()
	for _, l := range srv.loops {
		if l.events == events {
			return l
		}
		if l.events == nil {
			l.mu.Lock()
			l.events = events
			l.mu.Unlock()
			return l
		}
	}
	panic("broker: more event loops than asked for")
}

// eachLoop has each loop call f, and does not wait for that.
func (srv *Server) eachLoop(f func(*Loop)) {
	for _, l := range srv.loops {
		l.post(func() { f(l) })
	}
}

// Drain sends GOAWAY to the clients. It waits until none has anything in flight, unsent or still arriving.
func (srv *Server) Drain(ctx context.Context) {
	srv.eachSession(func(s *session) {
		if s.state == stateReady {
			s.goaway()
		}
	})
	tick := time.NewTicker(5 * time.Millisecond) // gnet does not tell when a client has read
	defer tick.Stop()
	for {
		busy := make(chan int, len(srv.loops))
		asked := 0
		for _, l := range srv.loops {
			l.mu.Lock()
			bound := l.events != nil
			l.mu.Unlock()
			if bound {
				asked++
				l.post(func() { busy <- l.busySessions() })
			}
		}
		total := 0
		for range asked {
			select {
			case b := <-busy:
				total += b
			case <-ctx.Done():
				srv.Log.Warn("some clients have not read all their answers; the node closes their connections")
				return
			}
		}
		if total == 0 {
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// quietTime is how long a client must have been silent before Drain considers it done. What the client has sent before
// it got GOAWAY arrives within this time.
const quietTime = 250 * time.Millisecond

// busySessions counts the sessions that have something in flight, unsent or still arriving. Clients that
// connected when the node was already stopping have nothing that matters still arriving. So clients that
// connect again and again cannot delay the end.
func (l *Loop) busySessions() (count int) {
	now := time.Now()
	for s := range l.sessions {
		hasWork := s.inFlight > 0 || s.requests > 0 || s.yielded || len(s.out) > 0 || s.unsent() > 0
		if hasWork || (!s.connectedWhileStopping && now.Sub(s.lastHeard) < quietTime) {
			count++
		}
	}
	return count
}

// EachLoopWait has each loop call f, and waits until all have.
func (srv *Server) EachLoopWait(f func(*Loop)) {
	done := make(chan struct{}, len(srv.loops))
	asked := 0
	for _, l := range srv.loops {
		l.mu.Lock()
		bound := l.events != nil // otherwise the loop has no session, and forgets what is posted
		l.mu.Unlock()
		if bound {
			asked++
			l.post(func() {
				f(l)
				done <- struct{}{}
			})
		}
	}
	for range asked {
		select {
		case <-done:
		case <-srv.Ctx.Done():
			return
		}
	}
}
