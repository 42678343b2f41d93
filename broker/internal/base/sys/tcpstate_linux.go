package sys

import (
	"time"

	"golang.org/x/sys/unix"
)

// Unacknowledged returns how many bytes of a connection the kernel still holds: those that the peer has not
// acknowledged, and those that are not sent yet.
func Unacknowledged(fd int) int64 {
	n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
	if err != nil {
		return 0
	}
	return int64(n)
}

// TCPStateOf asks the kernel about a socket.
func TCPStateOf(fd int) (s TCPState) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return s
	}
	retransmits := info.Unacked > 0 && info.Retransmits > 0
	// Data that a local firewall drops count as not sent, and the kernel sends probes instead.
	probes := info.Notsent_bytes > 0 && info.Probes >= 3
	if retransmits || probes {
		silentMs := min(info.Last_ack_recv, info.Last_data_recv) // received data do not always count as an ack
		s.Unanswered = time.Duration(silentMs) * time.Millisecond
	}
	s.RoundTrip = time.Duration(info.Rtt) * time.Microsecond
	s.LeastRoundTrip = time.Duration(info.Min_rtt) * time.Microsecond
	s.Sent = info.Data_segs_out
	s.Resent = info.Total_retrans
	return s
}
