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

// TCPStateOf asks the kernel about a socket.
func TCPStateOf(fd int) (s TCPState) {
	info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
	if err != nil {
		return s
	}
	// Data that a local firewall drops count as not sent, and the kernel sends probes instead.
	if info.Unacked > 0 && info.Retransmits > 0 || info.Notsent_bytes > 0 && info.Probes >= 3 {
		s.Unanswered = time.Duration(min(info.Last_ack_recv, info.Last_data_recv)) * time.Millisecond // data need not count as an ack
	}
	s.RoundTrip = time.Duration(info.Rtt) * time.Microsecond
	s.LeastRoundTrip = time.Duration(info.Min_rtt) * time.Microsecond
	s.Sent, s.Resent = info.Data_segs_out, info.Total_retrans
	return s
}
