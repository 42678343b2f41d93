package broker

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"go.uber.org/zap"
)

// adminPort listens on a separate address for HTTP and gRPC. Its connections go to the same servers that take those of the client port in a
// node without an admin port. The client port then still serves gRPC, but only LogService.
type adminPort struct {
	node     *Node
	listener *net.TCPListener
	mu       sync.Mutex // guards sniffing and closed
	sniffing map[net.Conn]struct{}
	closed   bool // connections that are still accepted are closed
	done     sync.WaitGroup
}

// adminConnections is how many connections the admin port takes beyond MaxConnections. So an operator can still reach the node, and it
// answers probes, when clients use all other connections.
const adminConnections = 64

// listenAdmin binds Config.AdminAddress, if there is one. It must run before any session checks for an admin port.
func (n *Node) listenAdmin() error {
	address := n.config().AdminAddress
	if address == "" {
		return nil
	}
	l, err := listenTCP(address)
	if err != nil {
		return fmt.Errorf("for the admin API: %w", err)
	}
	n.adminPort = &adminPort{node: n, listener: l, sniffing: make(map[net.Conn]struct{})}
	return nil
}

// AdminAddr is where HTTP and gRPC are served: Addr, unless they have an address of their own.
func (n *Node) AdminAddr() net.Addr {
	if n.adminPort != nil {
		return n.adminPort.listener.Addr()
	}
	return n.addr
}

func (a *adminPort) run() {
	n := a.node
	for {
		c, err := a.listener.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // for example, out of files: new connections wait in the kernel's queue
			n.log.Warn("a connection to the admin address cannot be accepted", zap.Error(err))
			n.pause(acceptPause)
			continue
		case n.connections.Add(1) > int64(n.config().MaxConnections+adminConnections) || !filesFor(c):
			n.connections.Add(-1)
			n.counts().Accepted.Add(1)
			_ = c.Close()
			continue
		}
		n.counts().Accepted.Add(1)
		a.take(c)
	}
}

// take starts sniffing the connection. After close was called it closes the connection, as nobody else would.
func (a *adminPort) take(c net.Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		a.node.connections.Add(-1)
		_ = c.Close()
		return
	}
	a.sniffing[c] = struct{}{}
	a.done.Go(func() { a.sniff(c.(*net.TCPConn)) })
}

// sniff waits for the first bytes; in a node with certificates, after the TLS handshake. It hands over a connection that speaks HTTP, and
// closes any other.
func (a *adminPort) sniff(c *net.TCPConn) {
	n := a.node
	defer n.connections.Add(-1) // a connection that goes on is counted again
	_ = c.SetDeadline(time.Now().Add(n.config().HandshakeTimeout))
	conn, id := net.Conn(c), anonymous(c.RemoteAddr())
	said, first, err := protoForeign, []byte(nil), error(nil)
	if n.certs != nil {
		var s *tlsStream
		if s, err = n.shakeHands(c); err == nil {
			conn, id = s, s.identity
		}
	}
	if err == nil {
		said, first, _ = readOpening(conn)
	}
	a.mu.Lock()
	delete(a.sniffing, c)
	a.mu.Unlock()
	_ = c.SetDeadline(time.Time{})
	switch h := map[protocol]*handoff{protoHTTP1: n.http1, protoHTTP2: n.http2}[said]; {
	case h != nil:
		d := n.newDetached(conn, first, c.RemoteAddr(), id, &h.open)
		if d.adminAt = ""; !h.offer(d) {
			_ = d.Close()
		}
		return
	case len(first) > 0 && first[0] == 0x16 && n.certs == nil:
		_, _ = c.Write(noTLS())
		linger(c)
	}
	_ = c.Close()
}

// adminHeader is a header of the 421 answer. It says where HTTP and gRPC are served.
const adminHeader = "Tidewire-Admin"

// redirectHTTP answers a client that speaks HTTP/1 on the client port, although the node has an admin port for it.
func (s *session) redirectHTTP() {
	s.log.Info("a client speaks HTTP on the client port, but this node has an admin address for that")
	s.write(s.node.misdirected())
	s.closeAfterOutput()
}

// misdirected is the answer to an HTTP/1 request on the client port.
func (n *Node) misdirected() []byte {
	body := fmt.Sprintf("HTTP is served at %s, not here.\n", n.AdminAddr())
	return fmt.Appendf(nil, "HTTP/1.1 421 Misdirected Request\r\nContent-Type: text/plain; charset=utf-8\r\n%s: %s\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s",
		adminHeader, n.AdminAddr(), len(body), body)
}

// closeAdminPort ends what listenAdmin began. It runs before the servers end.
func (n *Node) closeAdminPort() {
	a := n.adminPort
	if a == nil {
		return
	}
	_ = a.listener.Close()
	a.mu.Lock()
	a.closed = true
	for c := range a.sniffing {
		_ = c.Close()
	}
	a.mu.Unlock()
	a.done.Wait()
}
