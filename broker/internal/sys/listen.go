package sys

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"
)

// TCP keepalive finds a client that vanished without a word from its kernel, within keepAliveIdle + keepAliveCount*keepAliveInterval. The
// kernel sends keepalive probes only while nothing is unacknowledged. For the other case see session.vanished.
const (
	keepAliveIdle     = 6 * time.Second
	keepAliveInterval = 3 * time.Second
	keepAliveCount    = 3
)

// ListenTCP binds the address.
func ListenTCP(address string) (*net.TCPListener, error) {
	lc := net.ListenConfig{Control: limitKernelBuffer, KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: keepAliveIdle, Interval: keepAliveInterval, Count: keepAliveCount}}
	lc.SetMultipathTCP(false) // Multipath TCP does not know the option of limitKernelBuffer
	l, err := lc.Listen(context.Background(), "tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, &InUseError{address, err}
	}
	if err != nil {
		return nil, &AddressError{address, err}
	}
	return l.(*net.TCPListener), nil
}

type InUseError struct {
	address string
	err     error
}

func (e *InUseError) Error() string {
	return "address " + e.address + " is in use: stop what listens there, or give another: " + e.err.Error()
}

func (e *InUseError) Unwrap() error { return e.err }

type AddressError struct {
	address string
	err     error
}

func (e *AddressError) Error() string { return "address " + e.address + ": " + e.err.Error() }

func (e *AddressError) Unwrap() error { return e.err }
