package raft

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// roomOf returns a function that reports whether the socket of conn is ready for writing. One goroutine at a time may call it.
func roomOf(conn net.Conn) func() bool {
	if c, ok := conn.(interface{ HasRoom() bool }); ok { // a simulated socket has no descriptor
		return c.HasRoom
	}
	never := func() bool { return false }
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return never
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return never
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
