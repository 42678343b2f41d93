package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/proto/wire"
)

// acceptor takes connections and gives them to the loops. It replaces gnet's own acceptor, which ends the whole engine, and with it every
// session, when an accept finds no free file descriptor. This one decides about a connection before the connection costs more than its
// descriptor. If there is no free descriptor, the acceptor refuses the connection with a spare one.
type acceptor struct {
	node       *Node
	listener   *net.TCPListener
	spare      *os.File // closed for a moment to refuse a connection when descriptors have run out; nil if another file has taken its descriptor
	done       sync.WaitGroup
	limiter    *rate.Limiter // of the nanoseconds that accepting takes
	lastLogged time.Time     // when the log last said that connections are refused
	notLogged  int           // connections refused since then

	refused     [maxRefused]*net.TCPConn // refused connections that may still read why: a ring; only run uses it
	nextRefused int                      // where in refused the next connection goes
	lingering   sync.WaitGroup           // the goroutines that read from refused
}

// TCP keepalive finds a client that vanished without a word from its kernel, within keepAliveIdle + keepAliveCount*keepAliveInterval. The
// kernel sends keepalive probes only while nothing is unacknowledged. For the other case see session.vanished.
const (
	keepAliveIdle     = 6 * time.Second
	keepAliveInterval = 3 * time.Second
	keepAliveCount    = 3
)

// listenTCP binds the address.
func listenTCP(address string) (*net.TCPListener, error) {
	lc := net.ListenConfig{Control: limitKernelBuffer, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: keepAliveIdle, Interval: keepAliveInterval, Count: keepAliveCount}}
	lc.SetMultipathTCP(false) // Multipath TCP does not know the option of limitKernelBuffer
	l, err := lc.Listen(context.Background(), "tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, &inUseError{address, err}
	}
	if err != nil {
		return nil, &addressError{address, err}
	}
	return l.(*net.TCPListener), nil
}

type inUseError struct {
	address string
	err     error
}

func (e *inUseError) Error() string {
	return "address " + e.address + " is in use: stop what listens there, or give another: " + e.err.Error()
}
func (e *inUseError) Unwrap() error { return e.err }

type addressError struct {
	address string
	err     error
}

func (e *addressError) Error() string { return "address " + e.address + ": " + e.err.Error() }
func (e *addressError) Unwrap() error { return e.err }

// run accepts until the listener is closed.
func (a *acceptor) run() {
	lowerPriority()
	a.keepSpare()
	defer func() {
		a.closeRefused()
		if a.spare != nil {
			_ = a.spare.Close()
		}
	}()
	for {
		c, err := a.listener.AcceptTCP()
		switch {
		case err == nil:
			a.admit(c)
			a.throttle()
		case errors.Is(err, net.ErrClosed):
			return
		case errors.Is(err, syscall.EMFILE), errors.Is(err, syscall.ENFILE):
			a.shed(err)
		default: // for example, the kernel is short of memory: the connection waits in its queue
			a.warn("a connection cannot be accepted", err)
			a.node.pause(acceptPause)
		}
	}
}

// Accepting connections gets acceptShare of the machine's processor time, and acceptBurst more. Thousands of connections can come at once,
// from an attacker or after a failure. They wait in the kernel's queue, so that connected clients do not wait for them. The share allows
// about 500 connections a second for each core.
const (
	acceptShare = 0.125
	acceptBurst = time.Millisecond
	// acceptCost is about what one connection costs. In a flood it is 350 µs, with the work of its loop and of the kernel until it ends.
	acceptCost = 250 * time.Microsecond
	// handshakeCost is about what a TLS handshake costs in addition, most of it for signatures.
	handshakeCost = 350 * time.Microsecond
)

// cores is how many processors this process may use; its cgroup may limit them. A node has as many loops.
var cores = runtime.GOMAXPROCS(0) // read before main changes it

func newAcceptor(n *Node, l *net.TCPListener) *acceptor {
	share := acceptShare * float64(cores)
	return &acceptor{node: n, listener: l, limiter: rate.NewLimiter(rate.Limit(share*float64(time.Second)), int(acceptBurst))}
}

// throttle waits after each accepted connection, so that accepting keeps to its share.
func (a *acceptor) throttle() {
	cost := acceptCost
	if a.node.certs != nil {
		cost += handshakeCost
	}
	_ = a.limiter.WaitN(a.node.ctx, int(cost)) // fails only when the node ends
}

// peerConnections is how many connections above the limit are reserved for hosts of other nodes, so that a flood of clients does not cost
// the cluster its majority.
const peerConnections = 64

// admit gives the connection to a loop, or refuses it.
func (a *acceptor) admit(c *net.TCPConn) {
	n := a.node
	limit := int64(n.config().MaxConnections)
	if have := n.connections.Add(1); have > limit && !(have <= limit+peerConnections && n.peers.mayBePeer(c.RemoteAddr())) {
		n.connections.Add(-1)
		a.refuse(c, uint64(limit), "too many connections: close some, or raise the limit")
		return
	}
	if !filesFor(c) {
		n.connections.Add(-1)
		a.refuse(c, uint64(openFileLimit()), "this node has almost as many files open as its process may: raise its limit of open files")
		return
	}
	if n.certs != nil {
		n.handshakes.begin(c)
		return
	}
	if err := n.door.take(c, entrant{}); err != nil {
		a.warn("a connection cannot be served", err)
	}
}

// door serves the connections that speak Tidewire's protocol, and those without TLS whose protocol is not known yet.
type door interface {
	// take takes over a connection that is counted in the node, also if it returns an error.
	take(c net.Conn, e entrant) error
}

// entrant is what the node knows of a connection when a door takes it.
type entrant struct {
	tls      *tls.Conn     // nil without TLS
	below    *tlsRecords   // carries the records of tls
	first    []byte        // what was read after the TLS handshake
	identity auth.Identity // what the client's certificate says, if it has one
	inside   bool          // the client is a gateway in a node, which says who it is: identity
}

// take gives a connection to a loop. It implements door.
func (n *Node) take(c net.Conn, from entrant) error {
	e := &enrollment{entrant: from}
	withoutZone(c.LocalAddr())
	withoutZone(c.RemoteAddr())
	n.enrolling.Lock() // gnet's choice of a loop is not safe for concurrent use
	defer n.enrolling.Unlock()
	if n.loopsEnd { // gnet would wait forever for a loop that has ended
		n.connections.Add(-1)
		return errors.Join(net.ErrClosed, c.Close())
	}
	_, err := n.engine.EnrollContext(c, e)
	if !e.opened {
		n.connections.Add(-1)
	}
	return err
}

// enrollment tells whether gnet has called OnOpen for a connection. If so, it will call OnClose too.
//
// EnrollContext closes c in any case; the loop has a duplicate of c. In gnet v2.9.8, EnrollContext can return an error here only if the
// duplicate cannot be made. The loop's epoll can refuse the duplicate: then the loop closes it without an error, and OnOpen is not called.
// After its other errors gnet would leave the duplicate open, so the node makes them impossible: Go sets TCP_NODELAY when it accepts, and
// gnet leaves the option alone (see listen); the address comes from a socket, so gnet can parse it; and loops can be woken until the engine
// stops, which is later.
type enrollment struct {
	entrant
	opened bool
}

// withoutZone removes the zone of a link-local address. When the connection ends, gnet gives the bytes of that string to its pool of
// buffers, although the net package still uses them.
func withoutZone(addr net.Addr) {
	if tcp, ok := addr.(*net.TCPAddr); ok { // the connection's own
		tcp.Zone = ""
	}
}

// fileReserve is how many of limit descriptors are not for connections that are served. Segments need some at any time, and so do
// connections on the way to their loop. If the node cannot create a segment, it ends.
func fileReserve(limit int) int { return max(limit/16, min(limit/4, 32)) }

// filesFor reports whether enough descriptors are left for the reserve when c has one.
func filesFor(c *net.TCPConn) bool {
	limit := openFileLimit()
	return descriptor(c) < limit-fileReserve(limit)
}

// descriptor is the number of the connection's file descriptor. The kernel gives the lowest free number, so at least as many files are
// open, and nothing has to count them.
func descriptor(c *net.TCPConn) (number int) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { number = int(fd) })
	}
	return number
}

// shed refuses one connection although no descriptor is free.
func (a *acceptor) shed(cause error) {
	a.warn("out of file descriptors, connections are refused: raise the process's limit of open files", cause)
	if a.spare == nil {
		a.node.pause(acceptPause) // a refused connection or another file has the spare descriptor; new connections wait in the kernel's queue
		a.closeRefused()
		a.keepSpare()
		return
	}
	_ = a.spare.Close()
	a.spare = nil
	_ = a.listener.SetDeadline(time.Now().Add(10 * time.Millisecond)) // the client may have given up
	c, err := a.listener.AcceptTCP()
	_ = a.listener.SetDeadline(time.Time{})
	if err == nil {
		a.refuse(c, uint64(openFileLimit()), "this node is out of file descriptors: raise its limit of open files")
	}
	a.keepSpare()
}

func (a *acceptor) keepSpare() {
	if f, err := os.Open(os.DevNull); err == nil {
		a.spare = f
	}
}

// maxRefused is how many refused connections stay open for a moment. One more closes the oldest. They use descriptors of the reserve.
const maxRefused = 16

// refuse sends OVERLOADED and closes the connection. It never waits, as the frame fits into an empty socket buffer. It sends the frame
// without TLS, as a handshake costs more than the refusal saves, and clients read it in place of a handshake. The client sends at
// least HELLO before it reads the answer, so the node reads and discards what comes. If the node closed the connection with unread data, or
// more data arrived after that, the kernel would reset the connection, and the client would not see the reason.
func (a *acceptor) refuse(c *net.TCPConn, value uint64, why string) {
	a.warn(why, nil)
	a.node.counts().Accepted.Add(1)
	a.node.counts().Refused.Add(wire.CodeOverloaded, 1)
	we := wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable | wire.ErrorEndsConnection, RetryAfter: time.Second, Value: value, Message: why}
	_ = c.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = c.Write(we.AppendTo(nil, 0))
	i := a.nextRefused % min(maxRefused, max(fileReserve(openFileLimit())/4, 1))
	a.nextRefused = i + 1
	if oldest := a.refused[i]; oldest != nil {
		_ = oldest.Close() // most are closed already
	}
	a.refused[i] = c
	a.lingering.Go(func() { linger(c) })
}

// closeRefused closes all refused connections and waits for their goroutines.
func (a *acceptor) closeRefused() {
	for i, c := range a.refused {
		if c != nil {
			_ = c.Close()
			a.refused[i] = nil
		}
	}
	a.lingering.Wait()
}

// warn logs at most once in ten seconds, as there may be thousands of refusals a second.
func (a *acceptor) warn(what string, err error) {
	a.notLogged++
	if time.Since(a.lastLogged) < 10*time.Second {
		return
	}
	a.node.log.Warn(what, zap.Int("connections", a.notLogged), zap.Error(err))
	a.lastLogged, a.notLogged = time.Now(), 0
}

// acceptPause is how long a listener waits after it could not accept.
const acceptPause = 10 * time.Millisecond

// listen binds Config.Address, and Config.AdminAddress if there is one. Connections wait in the kernel's queue until accept is called.
func (n *Node) listen() error {
	if err := n.listenAdmin(); err != nil {
		return err
	}
	l, err := listenTCP(n.config().Address)
	if err != nil {
		return err
	}
	n.accepting, n.addr, n.address = newAcceptor(n, l), l.Addr(), l.Addr().String()
	if n.clustered || n.config().Advertise != "" {
		n.address = n.advertised()
	}
	return nil
}

// accept begins to give connections to the door, and to the listeners for HTTP and gRPC.
func (n *Node) accept() {
	n.accepting.done.Go(n.accepting.run)
	if n.adminPort != nil {
		n.adminPort.done.Go(n.adminPort.run)
	}
}

// counts has the metrics of connections that no loop has. They are so few that those of any loop will do.
func (n *Node) counts() *telemetry.Loop { return n.metrics.Loop(0) }

// startLoops starts gnet's loops, without a listener of their own.
func (n *Node) startLoops() (err error) {
	n.readers, n.storeReaders = newReaders(readerCount), newReaders(tierReaders)
	n.engine, err = gnet.NewClient(&server{node: n},
		gnet.WithNumEventLoop(len(n.loops)),
		gnet.WithReadBufferCap(readBuffer),
		gnet.WithTCPNoDelay(gnet.TCPDelay), // Go has set TCP_NODELAY; this keeps gnet from changing it
		gnet.WithLogger(engineLog{n.log.Named("gnet").Sugar()}))
	if err == nil {
		err = n.engine.Start()
	}
	n.booted = err == nil
	return err
}

// engineLog is gnet's log. Its informational messages say nothing about the node, so they are logged as debug messages.
type engineLog struct{ *zap.SugaredLogger }

func (l engineLog) Infof(format string, args ...any) { l.Debugf(format, args...) }

// tryAddress reports whether the node can listen on its addresses. Start calls it first: a node that cannot listen must leave its data
// alone. The node does not go on listening, so that clients are refused while it recovers, and do not wait.
func (n *Node) tryAddress() error {
	for _, address := range []string{n.config().Address, n.config().AdminAddress} {
		if address == "" {
			continue
		}
		l, err := listenTCP(address)
		if err != nil {
			return err
		}
		if err := l.Close(); err != nil {
			return err
		}
	}
	return nil
}

// unlisten closes the client port. After that no connection is on its way from there to the door.
func (n *Node) unlisten() {
	if n.accepting != nil {
		_ = n.accepting.listener.Close()
		n.accepting.done.Wait()
		n.handshakes.stop()
	}
}

// stopLoops ends the loops and their connections. The gateways are refused from then on.
func (n *Node) stopLoops() error {
	n.enrolling.Lock()
	n.loopsEnd = true
	n.enrolling.Unlock()
	if !n.booted {
		return nil
	}
	for _, l := range n.loops {
		l.end()
	}
	return n.engine.Stop()
}

// stopReaders ends the reader goroutines. The loops must have ended.
func (n *Node) stopReaders() {
	if n.readers != nil {
		n.readers.stop()
		n.storeReaders.stop()
	}
}
