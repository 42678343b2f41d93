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
	// CheckLinkEvery is how often the node asks its kernel about a client's connection, which is a system call.
	CheckLinkEvery = 4 * time.Second
	// vanishedAfter is how long a client's kernel may be silent while the node's kernel retransmits.
	vanishedAfter = 10 * time.Second
	// foreignVanishedAfter is longer, because Kafka and NATS clients do not adapt to a congested link.
	foreignVanishedAfter = 20 * time.Second
	// muchQueueing is far more than delayed acks add to a round trip.
	muchQueueing = 100 * time.Millisecond
)

func ofHost(kind string, host netip.Addr, words string) diagnose.Failure {
	return diagnose.Failure{Kind: kind, Client: host.String(), Host: host, Words: words}
}

// ConnectionEnded counts a client's connection if the kernel has ended it because the client's host does not answer.
func (b *Book) ConnectionEnded(id *auth.Identity, err error) {
	if !id.Node && (errors.Is(err, syscall.ETIMEDOUT) || errors.Is(err, syscall.EHOSTUNREACH)) {
		b.Add(ofHost(diagnose.ClientLost, id.Remote.Addr(), ""))
	}
}

// ClientEnded is ConnectionEnded for a native, Kafka or NATS connection that began at since. It also counts a reset.
func (b *Book) ClientEnded(id *auth.Identity, since time.Time, err error) {
	b.ConnectionEnded(id, err)
	if errors.Is(err, syscall.ECONNRESET) {
		b.CutIfOld(id, since, "The last one ended with a TCP reset.")
	}
}

// CutIfOld counts a connection that has ended abruptly, unless since was just now: health checks and short commands
// often end so. how is a sentence.
func (b *Book) CutIfOld(id *auth.Identity, since time.Time, how string) {
	if time.Since(since) >= 3*time.Second {
		b.Add(ofHost(diagnose.ClientReset, id.Remote.Addr(), how))
	}
}

// Link is what CheckLink remembers about a connection.
type Link struct {
	sent, resent uint32
	patience     time.Duration // 0: vanishedAfter
}

// CheckLink counts a client's connection that is lossy, congested or dead. The caller closes it if the client has vanished.
func (b *Book) CheckLink(l *Link, id *auth.Identity, now sys.TCPState) (vanished bool) {
	sent, resent := uint64(now.Sent-l.sent), uint64(now.Resent-l.resent)
	l.sent, l.resent = now.Sent, now.Resent
	switch {
	case now.Unanswered > cmp.Or(l.patience, vanishedAfter):
		b.ConnectionEnded(id, syscall.ETIMEDOUT)
		return true
	case id.Node, sent <= resent: // the measurements are old
	case resent > 1 && 20*resent >= sent, now.RoundTrip >= 2*now.LeastRoundTrip+muchQueueing:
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
	link := Link{patience: foreignVanishedAfter}
	var check func()
	check = func() {
		var state sys.TCPState
		switch {
		case raw.Control(func(fd uintptr) { state = sys.TCPStateOf(int(fd)) }) != nil:
		case b.CheckLink(&link, &id, state):
			_ = tcp.SetLinger(0)
			_ = tcp.Close()
		default:
			time.AfterFunc(CheckLinkEvery, check)
		}
	}
	time.AfterFunc(CheckLinkEvery, check)
}
