package sys

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"
)

// KeepAlive detects within 15 seconds that a client has vanished without closing its connection. The kernel sends
// probes only while all data are acknowledged. For the other case, see TCPState.Unanswered.
var KeepAlive = net.KeepAliveConfig{Enable: true, Idle: 6 * time.Second, Interval: 3 * time.Second, Count: 3}

// ListenTCP listens on the address. Errors: *InUseError, *AddressError.
func ListenTCP(address string) (*net.TCPListener, error) {
	lc := net.ListenConfig{Control: limitKernelBuffer, KeepAliveConfig: KeepAlive}
	lc.SetMultipathTCP(false) // Multipath TCP does not know the option of limitKernelBuffer
	l, err := lc.Listen(context.Background(), "tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, &InUseError{address: address, err: err}
	}
	if err != nil {
		return nil, &AddressError{address: address, err: err}
	}
	return l.(*net.TCPListener), nil
}

// InUseError means that another socket listens on the address.
type InUseError struct {
	address string
	err     error
}

func (e *InUseError) Error() string {
	return "address " + e.address + " is in use: stop what listens there, or give another: " + e.err.Error()
}

func (e *InUseError) Unwrap() error { return e.err }

// AddressError is any other failure to listen on an address.
type AddressError struct {
	address string
	err     error
}

func (e *AddressError) Error() string { return "address " + e.address + ": " + e.err.Error() }

func (e *AddressError) Unwrap() error { return e.err }
