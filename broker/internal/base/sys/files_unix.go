//go:build unix

package sys

import (
	"errors"
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// OpenFileLimit is how many files the process may have open, at most 1,048,576.
func OpenFileLimit() int {
	var r unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &r); err != nil || r.Cur > 1<<20 {
		return 1 << 20
	}
	return int(r.Cur)
}

// FileReserve is how many of limit descriptors are not for connections that are served. Segments need some at any time, and so do
// connections on the way to their loop. If the node cannot create a segment, it ends.
func FileReserve(limit int) int { return max(limit/16, min(limit/4, 32)) }

// FilesFor reports whether enough descriptors are left for the reserve when c has one.
func FilesFor(c net.Conn) bool {
	limit := OpenFileLimit()
	return descriptor(c) < limit-FileReserve(limit)
}

// descriptor is the number of the connection's file descriptor. The kernel gives the lowest free number, so at least as many files are
// open, and nothing has to count them.
func descriptor(c net.Conn) (number int) {
	socket, ok := c.(syscall.Conn)
	if !ok {
		return 0
	}
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { number = int(fd) })
	}
	return number
}

func OutOfFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
