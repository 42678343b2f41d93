package sys

import "time"

// TCPState is what the kernel knows about the path to the other end of a connection. It is zero if that is not known.
type TCPState struct {
	// Unanswered is how long the peer's kernel has been silent although this one has retransmitted; 0 if everything is
	// acknowledged. A peer that only does not read still acknowledges.
	Unanswered time.Duration

	RoundTrip      time.Duration // smoothed
	LeastRoundTrip time.Duration // in the last five minutes
	Sent, Resent   uint32        // packets with data; the counts wrap around
}
