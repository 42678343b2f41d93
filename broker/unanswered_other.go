//go:build !linux

package broker

import "time"

// unacknowledged is not known on this system: bytes that the kernel holds count as taken by the client.
func unacknowledged(int) int64 { return 0 }

// unanswered is not known on this system: IdleTimeout ends connections to clients that vanished.
func unanswered(int) time.Duration { return 0 }
