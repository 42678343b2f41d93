//go:build !linux

package sys

import "time"

// Unacknowledged is not known on this system: bytes that the kernel holds count as taken by the client.
func Unacknowledged(int) int64 { return 0 }

// Unanswered is not known on this system: IdleTimeout ends connections to clients that vanished.
func Unanswered(int) time.Duration { return 0 }
