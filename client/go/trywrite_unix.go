//go:build unix && !race

// The race detector cannot be used with this file: when syscall.Write reads a buffer, the detector learns
// of it only after the system call. By then an ack may have arrived, and the buffer may be in use again.

package client

import "syscall"

const canTryWrite = true

// tryWrite writes as much as the socket takes without waiting. The socket is already non-blocking.
func tryWrite(fd uintptr, b []byte) (int, error) {
	n, err := syscall.Write(int(fd), b)
	switch err {
	case syscall.EAGAIN, syscall.EINTR:
		return 0, nil
	case nil:
		return n, nil
	}
	return 0, err
}
