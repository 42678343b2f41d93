package peer

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// waiter is a minimal server for a node that cannot serve clients yet. It accepts other nodes, answers health probes,
// and refuses clients with a reason.
type waiter struct {
	peers   *Peers
	refusal *wire.Error // the answer to clients
	// meet serves another node after its HELLO. It reports whether it has taken the connection over.
	meet func(c net.Conn, h *wire.Hello) (taken bool, err error)

	listeners []sys.Listener // for clients and, if the node has a separate address for that, for HTTP
	serving   sync.WaitGroup
	slots     chan struct{} // a semaphore for the connections

	mu    sync.Mutex
	conns map[net.Conn]struct{}
}

// waiterConnections is how many connections a waiter serves at once. More wait in the kernel's queue.
const waiterConnections = 64

// listen binds the node's addresses.
func (w *waiter) listen() error {
	ps := w.peers
	w.slots = make(chan struct{}, waiterConnections)
	w.conns = make(map[net.Conn]struct{})
	for _, address := range []string{ps.Config().Address, ps.Config().AdminAddress} {
		if address == "" {
			continue
		}
		l, err := ps.Host.Listen(address)
		if err != nil {
			w.close()
			return err
		}
		w.listeners = append(w.listeners, l)
	}
	return nil
}

// start begins to answer.
func (w *waiter) start() {
	for _, l := range w.listeners {
		w.serving.Go(func() { w.accept(l) })
	}
}

func (w *waiter) accept(l sys.Listener) {
	for {
		c, err := l.AcceptTCP()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // out of files, for example
			time.Sleep(bootstrapRetry)
			continue
		}
		w.slots <- struct{}{}
		w.mu.Lock()
		w.conns[c] = struct{}{}
		w.mu.Unlock()
		w.serving.Go(func() {
			if taken := w.serve(c); !taken {
				_ = c.Close()
			}
			w.mu.Lock()
			delete(w.conns, c)
			w.mu.Unlock()
			<-w.slots
		})
	}
}

// close ends all connections, and frees the addresses.
func (w *waiter) close() {
	for _, l := range w.listeners {
		_ = l.Close()
	}
	w.mu.Lock()
	for c := range w.conns {
		_ = c.Close()
	}
	w.mu.Unlock()
	w.serving.Wait()
}

// serve handles one connection. It reports whether meet has taken the connection over.
func (w *waiter) serve(socket sys.Conn) (taken bool) {
	ps := w.peers
	_ = socket.SetDeadline(time.Now().Add(handshakeTime))
	c := &replayConn{Conn: socket, identity: access.Anonymous(socket.RemoteAddr())}
	if ps.Certs != nil {
		secured := tls.Server(socket, ps.TLS)
		if secured.Handshake() != nil {
			return false
		}
		if shown := secured.ConnectionState().PeerCertificates; len(shown) > 0 {
			access.Certified(&c.identity, shown[0])
		}
		c.Conn = secured
	}
	protocol, first, err := sniff.Read(c.Conn)
	if err != nil {
		return false
	}
	c.all = io.MultiReader(bytes.NewReader(first), c.Conn)
	switch protocol {
	case sniff.HTTP1:
		w.answerProbe(c)
		// Closing a socket with unread data resets the connection, which could discard the answer.
		sys.Linger(socket)
		return false
	case sniff.Wire: // the native protocol, which nodes use too
	default:
		return false
	}
	h, err := ReadHello(c)
	if err == nil && (h.Role != wire.RolePeer || h.Mechanism != SecretMechanism) {
		// Only nodes get past the HELLO. A client gets the reason why it must wait.
		err = w.refusal
	}
	if err == nil {
		taken, err = w.meet(c, &h)
	}
	if we, ok := errors.AsType[*wire.Error](err); ok {
		_, _ = c.Write(we.AppendFor(nil, 0, h.Features))
		sys.Linger(socket)
	}
	return taken
}

// answerProbe answers an HTTP request: /livez succeeds, and all other paths report that the node is not ready.
func (w *waiter) answerProbe(c net.Conn) {
	r, err := http.ReadRequest(bufio.NewReader(io.LimitReader(c, 16<<10)))
	if err != nil {
		return
	}
	status := "503 Service Unavailable"
	body := "[-] cluster: " + w.refusal.Message + "\nnot ok\n"
	contentType := "text/plain; charset=utf-8"
	if r.URL.Path == "/livez" {
		status = "200 OK"
		body = "ok\n"
	} else if e := w.refusal; strings.HasPrefix(r.URL.Path, "/v1/") {
		contentType = "application/json"
		body = fmt.Sprintf(`{"reason":%q,"message":%q,"detail":%q,"transient":%t}`+"\n", e.Code, e.Message, e.Detail,
			e.Transient())
	}
	_, _ = fmt.Fprintf(c, "HTTP/1.1 %s\r\nContent-Type: %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s",
		status, contentType, len(body), body)
}

// replayConn is a connection whose Read first returns the bytes that were read to recognise its protocol.
type replayConn struct {
	net.Conn
	all      io.Reader
	identity auth.Identity
}

func (r *replayConn) Read(b []byte) (int, error) { return r.all.Read(b) }

// Identity returns the holder of the other end's certificate, or an anonymous client.
func (r *replayConn) Identity() auth.Identity { return r.identity }

// startingError returns the answer of a node that serves no clients yet.
func startingError(why string) *wire.Error {
	return &wire.Error{
		Code:       wire.CodeNotLeader,
		Bits:       wire.ErrorRetriable | wire.ErrorEndsConnection,
		RetryAfter: time.Second,
		Detail:     wire.DetailStarting,
		Message:    why,
	}
}

// ServeOnlyNodes listens at the node's addresses until stop is called. It serves the catalog to other nodes, and tells
// clients why they must wait. The other parts of the node do not run, so it forgets their questions and services for
// good.
func (ps *Peers) ServeOnlyNodes(why string) (stop func(), err error) {
	clear(ps.answerers)
	clear(ps.services)
	w := &waiter{peers: ps, refusal: startingError(why)}
	w.meet = func(c net.Conn, h *wire.Hello) (bool, error) {
		if ps.Certs != nil && !identityOf(c).Node {
			return false, ErrNotPeer
		}
		ps.Accept(c, h)
		return true, nil
	}
	if err := w.listen(); err != nil {
		return nil, err
	}
	ps.Bound = w.listeners[0].Addr()
	w.start()
	return w.close, nil
}
