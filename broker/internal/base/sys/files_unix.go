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

// FileReserve returns how many of limit file descriptors the node keeps free of served connections. Segments need some
// at any time, and so do connections on the way to their event loop. If the node cannot create a segment, it stops.
func FileReserve(limit int) int { return max(limit/16, min(limit/4, 32)) }

// FilesFor reports whether the node can serve the connection c and still keep its FileReserve.
func FilesFor(c net.Conn) bool {
	limit := OpenFileLimit()
	return descriptor(c) < limit-FileReserve(limit)
}

// descriptor returns the number of the connection's file descriptor. The kernel assigns the lowest free number, so at
// least that many files are open, and the node need not count them.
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

// OutOfFiles reports whether err means that the process or the system has no file descriptors left.
func OutOfFiles(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}
