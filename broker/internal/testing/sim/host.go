//go:build sim

package sim

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/storage"
)

// Host is one process on a simulated machine.
type Host struct {
	IP netip.Addr

	net    *Network
	files  *mount // nil: real files
	uplink queue
	dead   bool // the process has ended
	off    bool // the machine has no power, so its kernel does not answer either
}

var _ sys.Host = (*Host)(nil)

// End ends the process. Its goroutines still run, but they reach no other host.
func (h *Host) End(powerOff bool) {
	defer h.net.lock()()
	if !powerOff {
		h.resetLocked()
	}
	h.dead = true
	h.off = powerOff
	for _, c := range h.net.conns {
		if c.host == h {
			c.closeLocked()
		}
	}
}

// Reset breaks all connections with other hosts.
func (h *Host) Reset() {
	defer h.net.lock()()
	h.resetLocked()
}

func (h *Host) resetLocked() {
	for _, c := range h.net.conns {
		if c.host == h && c.peer.host != h {
			c.resetLocked()
		}
	}
}

// FS implements sys.Host.
func (h *Host) FS(dir string) (storage.FS, error) {
	if h.files == nil {
		return storage.OSFS(dir)
	}
	return h.files, nil
}

// Pair implements sys.Host.
func (h *Host) Pair() (a, b net.Conn, err error) {
	defer h.net.lock()()
	a, b = h.net.connectLocked(h, h, netip.AddrPortFrom(h.IP, 1))
	return a, b, nil
}

// synTimeout is how long Linux tries to connect.
const synTimeout = 127 * time.Second

// Dial implements sys.Host. It takes a round trip, and tries again each second until the other kernel answers.
func (h *Host) Dial(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
	to, err := h.resolve(address)
	if err != nil {
		return nil, opError("dial", err)
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(timeout, synTimeout))
	defer cancel()
	unlock := h.net.lock()
	wait := 2 * h.net.transitLocked(h, to.Addr(), 0)
	unlock()
	for ; ; wait = time.Second {
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, opError("dial", ctx.Err())
		}
		if c, err := h.syn(to); c != nil || err != nil {
			return c, opError("dial", err)
		}
	}
}

// DialContext is Dial in the form that clients take.
func (h *Host) DialContext(ctx context.Context, address string) (net.Conn, error) {
	return h.Dial(ctx, address, 0)
}

// syn tries to connect once. It returns nil and no error if there is no answer.
func (h *Host) syn(to netip.AddrPort) (net.Conn, error) {
	n := h.net
	defer n.lock()()
	other := n.hosts[to.Addr()]
	l := n.listeners[to]
	switch {
	case h.dead:
		return nil, syscall.ENETDOWN
	case other != nil && other.off, n.cut[route{from: h.IP, to: to.Addr()}], n.cut[route{from: to.Addr(), to: h.IP}]:
		return nil, nil
	case l == nil || !l.openLocked():
		return nil, syscall.ECONNREFUSED
	case len(l.backlog) == cap(l.backlog):
		return nil, nil
	}
	a, b := n.connectLocked(h, l.host, to)
	l.backlog <- b
	return a, nil
}

// resolve parses an address. The only name that it knows is localhost.
func (h *Host) resolve(address string) (netip.AddrPort, error) {
	name, port, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	if name == "" || name == "localhost" || name == "0.0.0.0" {
		name = h.IP.String()
	}
	return netip.ParseAddrPort(net.JoinHostPort(name, port))
}
