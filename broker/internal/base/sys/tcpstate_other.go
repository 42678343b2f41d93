//go:build !linux

package sys

// Unacknowledged is not known on this system: bytes that the kernel holds count as taken by the client.
func Unacknowledged(int) int64 { return 0 }

// TCPStateOf knows nothing on this system: IdleTimeout ends connections to clients that vanished.
func TCPStateOf(int) TCPState { return TCPState{} }
