//go:build unix

package broker

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// openFileLimit is how many files the process may have open, at most 1,048,576.
func openFileLimit() int {
	var r unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &r); err != nil || r.Cur > 1<<20 {
		return 1 << 20
	}
	return int(r.Cur)
}

// shutdownWrite ends this node's direction of a connection. The peer reads what was sent, then EOF.
func shutdownWrite(fd int) { _ = unix.Shutdown(fd, unix.SHUT_WR) }

// kernelUnsent is about how many bytes the kernel buffers for a new connection before it can send them. By default it buffers megabytes,
// even for a client that reads nothing.
const kernelUnsent = 256 << 10

// limitKernelBuffer sets kernelUnsent on a listener. The connections that it accepts inherit the limit.
func limitKernelBuffer(_, _ string, listener syscall.RawConn) error {
	return listener.Control(func(fd uintptr) { setNotSentLimit(int(fd), kernelUnsent) })
}

// liftKernelLimit removes that limit from a connection.
func liftKernelLimit(fd int) { setNotSentLimit(fd, 0) }

// setNotSentLimit sets how many bytes the kernel buffers for a connection before it can send them; 0 is the kernel's default. A kernel that
// does not know the option only uses more memory.
func setNotSentLimit(fd, most int) {
	_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, most)
}
