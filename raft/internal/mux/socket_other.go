//go:build !linux

package mux

import (
	"net"
	"time"
)

// roomOf returns a function that always reports false, because it is not known how much a socket takes here that is
// ready for writing.
func roomOf(net.Conn) func() bool { return func() bool { return false } }

// congestedAt returns the zero time, because only Linux tells.
func congestedAt(net.Conn) time.Time { return time.Time{} }
