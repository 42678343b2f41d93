package brokertest

import (
	"net"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"testing"
)

// anyPort is the address that Start replaces with a reserved one.
const anyPort = "127.0.0.1:0"

// reservePort returns an address on loopback that belongs to the test until it ends. So no other test gets the port of
// a killed node.
//
// It binds a socket to the port, and does not listen. The kernel then skips this port when a program asks for a free
// one. A node can still listen there, because every listener in Go has SO_REUSEADDR.
func reservePort(t testing.TB) string {
	t.Helper()
	syscall.ForkLock.RLock() // no child process inherits the socket
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fd)
	}
	syscall.ForkLock.RUnlock()
	check := func(call string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("brokertest: reserving a port: %v", os.NewSyscallError(call, err))
		}
	}
	check("socket", err)
	t.Cleanup(func() { _ = syscall.Close(fd) })
	check("setsockopt", syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1))
	at := &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}
	if runtime.GOOS != "linux" {
		at.Addr = [4]byte{} // on macOS and BSD, two sockets share a port only if their addresses differ
	}
	check("bind", syscall.Bind(fd, at))
	bound, err := syscall.Getsockname(fd)
	check("getsockname", err)
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(bound.(*syscall.SockaddrInet4).Port))
}
