//go:build sim

package sim

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
)

// socket is a bound address.
type socket struct {
	host *Host
	addr netip.AddrPort
	ctx  context.Context // ends with Close
	end  context.CancelFunc
}

// bindLocked binds an address. For port 0, it chooses a free port.
func (h *Host) bindLocked(address string) (socket, error) {
	at, err := h.resolve(address)
	if err != nil {
		return socket{}, opError("listen", err)
	}
	if h.dead {
		return socket{}, opError("listen", syscall.ENETDOWN)
	}
	if at.Port() == 0 {
		at = netip.AddrPortFrom(at.Addr(), h.net.freePortLocked())
	}
	s := socket{host: h, addr: at}
	s.ctx, s.end = context.WithCancel(context.Background())
	return s, nil
}

func (s socket) openLocked() bool { return !s.host.dead && s.ctx.Err() == nil }

// listener is a TCP port.
type listener struct {
	socket
	backlog chan *conn
}

// Listen implements sys.Host.
func (h *Host) Listen(address string) (sys.Listener, error) {
	defer h.net.lock()()
	s, err := h.bindLocked(address)
	if err != nil {
		return nil, err
	}
	if other := h.net.listeners[s.addr]; other != nil && other.openLocked() {
		return nil, opError("listen", syscall.EADDRINUSE)
	}
	l := &listener{socket: s, backlog: make(chan *conn, 1024)}
	h.net.listeners[s.addr] = l
	return l, nil
}

func (l *listener) AcceptTCP() (sys.Conn, error) {
	select {
	case c := <-l.backlog:
		return c, nil
	case <-l.ctx.Done():
		return nil, opError("accept", net.ErrClosed)
	}
}

func (l *listener) Accept() (net.Conn, error) { return l.AcceptTCP() }
func (l *listener) Addr() net.Addr            { return net.TCPAddrFromAddrPort(l.addr) }

// SetDeadline is not supported: a node calls it only when it has run out of file descriptors.
func (l *listener) SetDeadline(time.Time) error { return errors.ErrUnsupported }

// Close closes the listener, and the connections that it has not accepted.
func (l *listener) Close() error {
	l.end()
	for {
		select {
		case c := <-l.backlog:
			_ = c.Close()
		default:
			return nil
		}
	}
}

// packetConn is a UDP port.
type packetConn struct {
	net.PacketConn // nil: gossip does not call the other methods
	socket
	received chan packet
}

type packet struct {
	from netip.AddrPort
	data []byte
}

// ListenPacket implements sys.Host.
func (h *Host) ListenPacket(address string) (net.PacketConn, error) {
	defer h.net.lock()()
	s, err := h.bindLocked(address)
	if err != nil {
		return nil, err
	}
	c := &packetConn{socket: s, received: make(chan packet, 64)}
	h.net.sockets[s.addr] = c
	return c, nil
}

func (c *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	select {
	case p := <-c.received:
		return copy(b, p.data), net.UDPAddrFromAddrPort(p.from), nil
	case <-c.ctx.Done():
		return 0, nil, net.ErrClosed
	}
}

func (c *packetConn) WriteTo(b []byte, addr net.Addr) (int, error) {
	n := c.host.net
	defer n.lock()()
	at, err := c.host.resolve(addr.String())
	if err != nil {
		return 0, err
	}
	if to := n.sockets[at]; to != nil && c.openLocked() && !n.cut[route{from: c.host.IP, to: at.Addr()}] {
		p := packet{from: c.addr, data: bytes.Clone(b)}
		kernelTimer(n.transitLocked(c.host, at.Addr(), len(b)), func() {
			select {
			case to.received <- p:
			default:
			}
		})
	}
	return len(b), nil
}

func (c *packetConn) Close() error {
	c.end()
	return nil
}
