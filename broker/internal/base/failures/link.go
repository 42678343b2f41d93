package failures

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const (
	// CheckLinkEvery is how often the node asks its kernel about a client's connection. Each check is a system call.
	CheckLinkEvery = 4 * time.Second
	// vanishedAfter is how long a client's kernel may be silent while the node's kernel retransmits.
	vanishedAfter = 10 * time.Second
	// foreignVanishedAfter is that time for Kafka and NATS clients. It is longer, because they do not adapt to a
	// congested link.
	foreignVanishedAfter = 20 * time.Second
	// muchQueueing is the extra round-trip time that shows congestion. It is far more than delayed acks add.
	muchQueueing = 100 * time.Millisecond
)

// ofHost returns a failure of the clients on a host.
func ofHost(kind string, host netip.Addr, words string) diagnose.Failure {
	return diagnose.Failure{Kind: kind, Client: host.String(), Host: host, Words: words}
}

// ConnectionEnded counts a client's connection if the kernel has ended it because the client's host does not answer.
func (b *Book) ConnectionEnded(id *auth.Identity, err error) {
	if !id.Node && (errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH)) {
		b.Add(ofHost(diagnose.ClientLost, id.Remote.Addr(), ""))
	}
}

// ClientEnded counts the end of a native, Kafka or NATS connection that began at since, if err is a timeout, an
// unreachable host or a reset.
func (b *Book) ClientEnded(id *auth.Identity, since time.Time, err error) {
	b.ConnectionEnded(id, err)
	if errors.Is(err, syscall.ECONNRESET) {
		b.CutIfOld(id, since, "The last one ended with a TCP reset.")
	}
}

// CutIfOld counts a connection that has ended abruptly, unless it began only a moment ago: health checks and short
// commands often end like that. how is a sentence that describes the end.
func (b *Book) CutIfOld(id *auth.Identity, since time.Time, how string) {
	if time.Since(since) >= 3*time.Second {
		b.Add(ofHost(diagnose.ClientReset, id.Remote.Addr(), how))
	}
}

// Link is what CheckLink remembers about a connection.
type Link struct {
	sent, resent uint32        // the kernel's counts of packets at the last check
	timeout      time.Duration // how long the client may be silent; 0: vanishedAfter
}

// CheckLink counts a client's connection that is lossy, congested or dead. The caller closes it if the client has
// vanished.
func (b *Book) CheckLink(l *Link, id *auth.Identity, now sys.TCPState) (vanished bool) {
	sent := uint64(now.Sent - l.sent)
	resent := uint64(now.Resent - l.resent)
	l.sent = now.Sent
	l.resent = now.Resent
	lossy := resent > 1 && 20*resent >= sent // 5 % or more
	congested := now.RoundTrip >= 2*now.LeastRoundTrip+muchQueueing
	switch {
	case now.Unanswered > cmp.Or(l.timeout, vanishedAfter):
		b.ConnectionEnded(id, syscall.ETIMEDOUT)
		return true
	case id.Node, sent <= resent: // another node, or no new packets to measure
	case lossy, congested:
		b.Add(ofHost(diagnose.ClientSlow, id.Remote.Addr(),
			fmt.Sprintf("a round trip takes %s, and %s at best, and %d of %d packets were retransmitted",
				prose.Span(now.RoundTrip), prose.Span(now.LeastRoundTrip), resent, sent)))
	}
	return false
}

// WatchLink calls CheckLink for a socket that no event loop serves, until it is closed.
func (b *Book) WatchLink(socket net.Conn, id auth.Identity) {
	tcp, is := socket.(*net.TCPConn)
	if !is {
		return
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return
	}
	_ = tcp.SetKeepAliveConfig(sys.KeepAlive) // net.FileConn sets Go's default, which takes 150 seconds
	link := Link{timeout: foreignVanishedAfter}
	var check func()
	check = func() {
		var state sys.TCPState
		switch {
		case raw.Control(func(fd uintptr) { state = sys.TCPStateOf(int(fd)) }) != nil: // the socket is closed
		case b.CheckLink(&link, &id, state):
			_ = tcp.SetLinger(0)
			_ = tcp.Close()
		default:
			time.AfterFunc(CheckLinkEvery, check)
		}
	}
	time.AfterFunc(CheckLinkEvery, check)
}
