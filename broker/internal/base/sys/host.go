package sys

import (
	"context"
	"net"
	"time"

	"github.com/tidewire/tidewire/storage"
)

// Host is the network and the disk of a node: those of the operating system, or those of the simulator.
type Host interface {
	// Listen binds a TCP address.
	Listen(address string) (Listener, error)
	// ListenPacket binds a UDP address.
	ListenPacket(address string) (net.PacketConn, error)
	// Dial connects to a TCP address.
	Dial(ctx context.Context, address string, timeout time.Duration) (net.Conn, error)
	// Pair returns both ends of a connection within the process.
	Pair() (a, b net.Conn, err error)
	// FS opens a directory, and creates it if necessary.
	FS(dir string) (storage.FS, error)
}

// Conn is the part of a *net.TCPConn that a node uses.
type Conn interface {
	net.Conn
	CloseWrite() error
}

// Listener is the part of a *net.TCPListener that a node uses.
type Listener interface {
	net.Listener
	AcceptTCP() (Conn, error)
	SetDeadline(time.Time) error
}

// OS is the Host of the operating system.
type OS struct{}

func (OS) Listen(address string) (Listener, error) {
	l, err := ListenTCP(address)
	if err != nil {
		return nil, err
	}
	return tcpListener{l}, nil
}

func (OS) ListenPacket(address string) (net.PacketConn, error) {
	return net.ListenPacket("udp", address)
}

func (OS) Dial(ctx context.Context, address string, timeout time.Duration) (net.Conn, error) {
	return (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", address)
}

func (OS) Pair() (a, b net.Conn, err error)  { return SocketPair() }
func (OS) FS(dir string) (storage.FS, error) { return storage.OSFS(dir) }

type tcpListener struct{ *net.TCPListener }

func (l tcpListener) AcceptTCP() (Conn, error) {
	c, err := l.TCPListener.AcceptTCP()
	if err != nil {
		return nil, err
	}
	return c, nil
}
