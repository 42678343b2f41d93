package sys

import (
	"time"

	"golang.org/x/sys/unix"
)

// Unacknowledged is how many bytes of a connection the kernel still holds: sent and not acknowledged by the peer, or not sent yet.
func Unacknowledged(fd int) int64 {
	n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	if err != nil {
		return 0
	}
	return int64(n)
}

// Unanswered is how long the peer's kernel has been silent although this one has sent it something again; 0 if everything is acknowledged.
// A peer that only does not read still acknowledges.
func Unanswered(fd int) time.Duration {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil || info.Unacked == 0 || info.Retransmits == 0 {
		return 0
	}
	return time.Duration(info.Last_ack_recv) * time.Millisecond
}
