package port

import (
	"errors"
	"net"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"go.uber.org/zap"
	"golang.org/x/time/rate"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/proto/wire"
)

// acceptor accepts connections and gives them to the event loops. It replaces gnet's own acceptor, which ends the whole
// engine, and with it every session, when an accept finds no free file descriptor. This acceptor admits or refuses a
// connection before it costs more than its descriptor. If no descriptor is free, it uses a spare one to send the refusal.
type acceptor struct {
	port       *Port
	listener   sys.Listener
	spare      *os.File // holds the spare descriptor; nil if another file has taken it
	done       sync.WaitGroup
	limiter    *rate.Limiter // its tokens are nanoseconds of processor time
	lastLogged time.Time     // when the log last said that connections are refused
	notLogged  int           // connections refused since then

	refused     [MaxRefused]sys.Conn // a ring of refused connections that stay open to read the reason; only run uses it
	nextRefused int                  // where in refused the next connection goes
	lingering   sync.WaitGroup       // the goroutines that read from refused
}

// run accepts until the listener is closed.
func (a *acceptor) run() {
	a.port.LowerPriority()
	a.openSpare()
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
			a.refuseWithSpare(err)
		default: // for example, the kernel is short of memory: the connection waits in its queue
			a.warn("a connection cannot be accepted", err)
			a.port.Pause(AcceptPause)
		}
	}
}

// Accepting connections gets acceptShare of the machine's processor time, and acceptBurst more. Thousands of
// connections can come at once, from an attacker or after a failure. They wait in the kernel's queue, so that connected
// clients do not wait for them. The share allows about 500 connections a second for each core.
const (
	acceptShare = 0.125
	acceptBurst = time.Millisecond
	// acceptCost is about what one connection costs. In a flood it is 350 µs, with the work of its loop
	// and of the kernel until it ends.
	acceptCost = 250 * time.Microsecond
	// handshakeCost is about what a TLS handshake costs in addition, most of it for signatures.
	handshakeCost = 350 * time.Microsecond
)

// Cores is how many processors this process may use; its cgroup may limit them. A node has as many loops.
var Cores = runtime.GOMAXPROCS(0) // read before main changes it

func newAcceptor(pt *Port, l sys.Listener) *acceptor {
	share := acceptShare * float64(Cores)
	return &acceptor{
		port:     pt,
		listener: l,
		limiter:  rate.NewLimiter(rate.Limit(share*float64(time.Second)), int(acceptBurst)),
	}
}

// throttle waits after each accepted connection, so that accepting keeps to its share.
func (a *acceptor) throttle() {
	cost := acceptCost
	if a.port.Certs != nil {
		cost += handshakeCost
	}
	_ = a.limiter.WaitN(a.port.Ctx, int(cost)) // fails only when the node ends
}

// peerConnections is how many connections above the limit are reserved for hosts of other nodes, so that a flood of
// clients does not cost the cluster its majority.
const peerConnections = 64

// admit gives the connection to a loop, or refuses it.
func (a *acceptor) admit(c sys.Conn) {
	pt := a.port
	admitted := pt.Admit(0) || (pt.peers.MayBePeer(c.RemoteAddr()) && pt.Admit(peerConnections))
	if !admitted {
		a.refuse(c, uint64(pt.Config().MaxConnections), "",
			"too many connections: close some, or raise limits.max-connections")
		return
	}
	if !sys.FilesFor(c) {
		pt.Connections.Add(-1)
		a.refuse(c, uint64(sys.OpenFileLimit()), wire.DetailOutOfFiles,
			"this node has almost as many files open as its process may: raise its limit of open files")
		return
	}
	if pt.Certs != nil {
		pt.Handshakes.begin(c)
		return
	}
	if err := pt.Native.Take(c, Entrant{}); err != nil {
		a.warn("a connection cannot be served", err)
	}
}

const outOfFiles = "this node is out of file descriptors: raise its limit of open files"

// refuseWithSpare accepts and refuses one connection although no descriptor is free, by closing the spare file for a
// moment.
//
// The connection would otherwise wait in the kernel's queue without learning the reason.
func (a *acceptor) refuseWithSpare(cause error) {
	a.warn("out of file descriptors, connections are refused: raise the process's limit of open files", cause)
	if a.spare == nil {
		a.port.CountUnserved(nil, cause)
		// A refused connection or another file has taken the spare descriptor. New connections wait in the kernel's
		// queue, while the acceptor closes the refused ones to get a descriptor back.
		a.port.Pause(AcceptPause)
		a.closeRefused()
		a.openSpare()
		return
	}
	_ = a.spare.Close()
	a.spare = nil
	_ = a.listener.SetDeadline(time.Now().Add(10 * time.Millisecond)) // the client may have given up
	c, err := a.listener.AcceptTCP()
	_ = a.listener.SetDeadline(time.Time{})
	if err == nil {
		a.refuse(c, uint64(sys.OpenFileLimit()), wire.DetailOutOfFiles, outOfFiles)
	}
	a.openSpare()
}

func (a *acceptor) openSpare() {
	if f, err := os.Open(os.DevNull); err == nil {
		a.spare = f
	}
}

// MaxRefused is how many refused connections stay open for a moment. One more closes the oldest. They use
// descriptors of the reserve.
const MaxRefused = 16

// refuse sends OVERLOADED and closes the connection. It never waits, because the frame fits into an empty socket buffer.
//
// The frame has no TLS, because a handshake would cost more than the refusal saves. Clients read it in
// place of a handshake.
//
// The client sends at least HELLO before it reads the answer, so the node reads and discards what comes. If the node closed
// the connection with unread data, the kernel would reset it, and the client would not see the reason.
func (a *acceptor) refuse(c sys.Conn, value uint64, detail wire.Detail, why string) {
	a.warn(why, nil)
	a.port.Counts().Accepted.Add(1)
	a.port.Counts().Refused.Add(wire.CodeOverloaded, 1)
	client := access.Anonymous(c.RemoteAddr())
	a.port.Failures.Add(failures.Refusal("", &client, "", wire.CodeOverloaded.String(), why, wire.About{Detail: detail}))
	we := wire.Error{
		Code:       wire.CodeOverloaded,
		Bits:       wire.ErrorRetriable | wire.ErrorEndsConnection,
		RetryAfter: time.Second,
		Value:      value,
		Message:    why,
	}
	sendRefusal := func(first []byte) bool {
		if a.port.MayBeKafka(first) {
			// A Kafka client could not read a native error frame.
			return false
		}
		_ = c.SetWriteDeadline(time.Now().Add(time.Second))
		_, _ = c.Write(we.AppendTo(nil, 0))
		return true
	}
	sent := sendRefusal(nil)
	ringSize := min(MaxRefused, max(sys.FileReserve(sys.OpenFileLimit())/4, 1))
	i := a.nextRefused % ringSize
	a.nextRefused = i + 1
	if oldest := a.refused[i]; oldest != nil {
		_ = oldest.Close() // most are closed already
	}
	a.refused[i] = c
	a.lingering.Go(func() {
		if !sent { // the first byte shows whether the client speaks Kafka
			var first [1]byte
			_ = c.SetReadDeadline(time.Now().Add(time.Second))
			n, _ := c.Read(first[:])
			sendRefusal(first[:n])
		}
		sys.Linger(c)
	})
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
	a.port.Log.Warn(what, zap.Int("connections", a.notLogged), zap.Error(err))
	a.lastLogged = time.Now()
	a.notLogged = 0
}

// AcceptPause is how long a listener waits after it could not accept.
const AcceptPause = 10 * time.Millisecond

// CountUnserved counts a connection that the node has accepted and cannot serve, if that is for lack of descriptors.
func (pt *Port) CountUnserved(client net.Addr, err error) {
	if sys.OutOfFiles(err) {
		pt.Failures.Add(failures.Refusal("", new(access.Anonymous(client)), "", wire.CodeOverloaded.String(), outOfFiles,
			wire.About{Detail: wire.DetailOutOfFiles}))
	}
}
