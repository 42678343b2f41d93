package mux

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// roomOf returns a function that reports whether the socket of conn is ready for writing. One goroutine at a time may
// call it.
func roomOf(conn net.Conn) func() bool {
	if c, ok := conn.(interface{ HasRoom() bool }); ok { // a simulated socket has no descriptor
		return c.HasRoom
	}
	raw := socketOf(conn)
	if raw == nil {
		return func() bool { return false }
	}
	var ready bool
	fds := []unix.PollFd{{Events: unix.POLLOUT}}
	poll := func(fd uintptr) {
		fds[0].Fd = int32(fd)
		n, err := unix.Poll(fds, 0)
		ready = err == nil && n == 1 && fds[0].Revents == unix.POLLOUT
	}
	return func() bool { return raw.Control(poll) == nil && ready }
}

// congestedAt returns when TCP last got an ack for conn, if packets wait in a queue for longer than PingAfter on their
// way. Otherwise it returns the zero time.
func congestedAt(conn net.Conn) (at time.Time) {
	if raw := socketOf(conn); raw != nil {
		_ = raw.Control(func(fd uintptr) { // fails only if conn is closed
			info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
			if err == nil && int64(info.Rtt)-int64(info.Min_rtt) > PingAfter.Microseconds() {
				at = time.Now().Add(-time.Duration(info.Last_ack_recv) * time.Millisecond)
			}
		})
	}
	return at
}

// socketOf returns the socket below conn, or nil if it has none.
func socketOf(conn net.Conn) syscall.RawConn {
	if socket, ok := conn.(syscall.Conn); ok {
		if raw, err := socket.SyscallConn(); err == nil {
			return raw
		}
	}
	return nil
}
