package port

import (
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
)

// AdminPort listens on a separate address for HTTP and gRPC. It gives its connections to the same servers as the client
// port does. On a node with an admin port, the client port does not serve the admin API: of HTTP and gRPC, it serves only
// LogService and the HTTP API.
type AdminPort struct {
	port     *Port
	listener sys.Listener
	mu       sync.Mutex // guards sniffing and closed
	sniffing map[net.Conn]struct{}
	closed   bool // connections that are still accepted are closed
	done     sync.WaitGroup
}

// adminConnections is how many connections the admin port takes beyond MaxConnections. So an operator can still reach
// the node, and it answers probes, when clients use all other connections.
const adminConnections = 64

// listenAdmin binds Config.AdminAddress, if there is one. It must run before any session checks for an admin port.
func (pt *Port) listenAdmin() error {
	address := pt.Config().AdminAddress
	if address == "" {
		return nil
	}
	l, err := pt.Host.Listen(address)
	if err != nil {
		return fmt.Errorf("for the admin API: %w", err)
	}
	pt.AdminPort = &AdminPort{port: pt, listener: l, sniffing: make(map[net.Conn]struct{})}
	return nil
}

// AdminAddr is where HTTP and gRPC are served: Addr, unless they have an address of their own.
func (pt *Port) AdminAddr() net.Addr {
	if pt.AdminPort != nil {
		return pt.AdminPort.listener.Addr()
	}
	return pt.Bound
}

func (a *AdminPort) run() {
	pt := a.port
	for {
		c, err := a.listener.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // for example, out of files: new connections wait in the kernel's queue
			pt.Log.Warn("a connection to the admin address cannot be accepted", zap.Error(err))
			pt.Pause(AcceptPause)
			continue
		case !sys.FilesFor(c) || !pt.Admit(adminConnections):
			pt.Counts().Accepted.Add(1)
			_ = c.Close()
			continue
		}
		pt.Counts().Accepted.Add(1)
		a.take(c)
	}
}

// take starts to detect the connection's protocol. After CloseAdminPort, it closes the connection instead.
func (a *AdminPort) take(c net.Conn) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.closed {
		a.port.Connections.Add(-1)
		_ = c.Close()
		return
	}
	a.sniffing[c] = struct{}{}
	a.done.Go(func() { a.sniff(c.(sys.Conn)) })
}

// sniff waits for the first bytes; in a node with certificates, after the TLS handshake. It hands over a connection
// that speaks HTTP, and closes any other.
func (a *AdminPort) sniff(c sys.Conn) {
	pt := a.port
	defer pt.Connections.Add(-1) // a connection that continues is counted again
	_ = c.SetDeadline(time.Now().Add(pt.Config().HandshakeTimeout))
	conn := net.Conn(c)
	id := access.Anonymous(c.RemoteAddr())
	protocol := sniff.Foreign
	var first []byte
	var err error
	if pt.Certs != nil {
		var s *TLSStream
		s, err = pt.HandshakeTLS(c)
		if err == nil {
			conn = s
			id = s.Identity
		}
	}
	if err == nil {
		protocol, first, _ = sniff.Read(conn)
	}
	a.mu.Lock()
	delete(a.sniffing, c)
	a.mu.Unlock()
	_ = c.SetDeadline(time.Time{})
	var h *Handoff
	switch protocol {
	case sniff.HTTP1:
		h = pt.HTTP1
	case sniff.HTTP2:
		h = pt.HTTP2
	}
	const tlsHandshakeRecord = 0x16
	switch {
	case h != nil:
		d := pt.NewDetached(conn, first, c.RemoteAddr(), id, &h.Open)
		d.adminAt = ""
		if !h.Offer(d) {
			_ = d.Close()
		}
		return
	case len(first) > 0 && first[0] == tlsHandshakeRecord && pt.Certs == nil:
		_, _ = c.Write(NoTLS())
		sys.Linger(c)
	}
	_ = c.Close()
}

// CloseAdminPort ends what listenAdmin began. It runs before the servers end.
func (pt *Port) CloseAdminPort() {
	a := pt.AdminPort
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
