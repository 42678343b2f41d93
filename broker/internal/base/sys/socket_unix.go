//go:build unix

package sys

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ShutdownWrite ends this node's direction of a connection. The peer reads what was sent, then EOF.
func ShutdownWrite(fd int) { _ = unix.Shutdown(fd, unix.SHUT_WR) }

// kernelUnsent is about how many unsent bytes the kernel buffers for a new connection. By default it buffers megabytes,
// even for a client that reads nothing.
const kernelUnsent = 256 << 10

// limitKernelBuffer sets kernelUnsent on a listener. The connections that it accepts inherit the limit.
func limitKernelBuffer(_, _ string, listener syscall.RawConn) error {
	return listener.Control(func(fd uintptr) { setNotSentLimit(int(fd), kernelUnsent) })
}

// LiftKernelLimit removes the limit kernelUnsent from a connection.
func LiftKernelLimit(fd int) { setNotSentLimit(fd, 0) }

// setNotSentLimit sets how many unsent bytes the kernel buffers for a connection; 0 is the kernel's default. It ignores
// errors: a kernel that does not know the option only uses more memory.
func setNotSentLimit(fd, most int) {
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, most)
}

// WithoutZone removes the zone of a link-local address. Otherwise, when the connection ends, gnet would put the bytes
// of that string into its pool of buffers, although the net package still uses them.
func WithoutZone(addr net.Addr) {
	if tcp, ok := addr.(*net.TCPAddr); ok { // each connection has its own, so it may be changed
		tcp.Zone = ""
	}
}

// SocketPair returns both ends of a connection within the process.
func SocketPair() (a, b net.Conn, err error) {
	syscall.ForkLock.RLock()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err == nil {
		unix.CloseOnExec(fds[0])
		unix.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	var conns [2]net.Conn
	for i, fd := range fds {
		f := os.NewFile(uintptr(fd), "inside")
		c, e := net.FileConn(f) // it duplicates the descriptor
		_ = f.Close()
		conns[i] = c
		err = errors.Join(err, e)
	}
	if err != nil || max(fds[0], fds[1]) >= OpenFileLimit()-FileReserve(OpenFileLimit()) {
		for _, c := range conns {
			if c != nil {
				_ = c.Close()
			}
		}
		return nil, nil, errors.Join(err, syscall.EMFILE)
	}
	return conns[0], conns[1], nil
}

// OwnAddress is an address of this machine that other machines can probably reach.
func OwnAddress() string {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return "127.0.0.1"
	}
	best := "127.0.0.1"
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() {
			if n.IP.To4() != nil {
				return n.IP.String()
			}
			best = n.IP.String()
		}
	}
	return best
}

// A connection lingers for at most lingerTime, and until lingerBytes were read from it.
const (
	lingerTime  = time.Second
	lingerBytes = 1 << 20
)

// Linger closes a connection after the node's last write. It first reads and discards what still arrives, for a moment:
// bytes that reach a closed socket cause a reset, and the other end might then not read the node's answer.
func Linger(c Conn) {
	_ = c.CloseWrite()
	_ = c.SetReadDeadline(time.Now().Add(lingerTime))
	_, _ = io.CopyN(io.Discard, c, lingerBytes)
	_ = c.Close()
}
