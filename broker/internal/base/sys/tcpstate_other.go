//go:build !linux

package sys

// Unacknowledged returns 0, because it cannot tell on this system. Bytes that the kernel holds then count as received.
func Unacknowledged(int) int64 { return 0 }

// TCPStateOf returns the zero value on this system. IdleTimeout then ends the connections of vanished clients.
func TCPStateOf(int) TCPState { return TCPState{} }
