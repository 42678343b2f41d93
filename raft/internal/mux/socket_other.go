//go:build !linux

package mux

import (
	"net"
	"time"
)

// roomOf returns a function that reports whether a socket takes a write without blocking. Here it always reports false,
// because it is not known how many bytes a socket that is ready for writing takes on this system.
func roomOf(net.Conn) func() bool { return func() bool { return false } }

// congestedAt returns the zero time, because this package reads the state of TCP only on Linux.
func congestedAt(net.Conn) time.Time { return time.Time{} }
