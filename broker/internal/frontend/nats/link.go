package nats

import (
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/nats/internal/outbox"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// link passes one client's requests about streams on to the node that leads them, and the answers back. To that node, the
// link is another connection of the same client. So the client's permissions apply there, and a client that reads slowly
// slows down only its own consumers.
//
// This type is the sending side. It is safe for concurrent use.
type link struct {
	socket net.Conn

	writeTimeout time.Duration
	writing      sync.Mutex // held during a write; taken before mu

	mu      sync.Mutex // guards the fields below
	unsent  []byte
	mirrors map[*subscription]*mirroredSub
	bySID   map[string]*mirroredSub
	sids    uint64 // the last sid that was assigned
}

// mirroredSub is a subscription of the client that the other node has too, because answers come on it.
type mirroredSub struct {
	original  *subscription
	sid       string // on the link
	pullReply string // the reply subject of the last request for records; empty: there was none
}

// newLink returns a link for requests that have gone over the given number of hops. The link ends if writing one MiB
// takes longer than writeTimeout.
func newLink(socket net.Conn, noResponders bool, hops int, writeTimeout time.Duration) *link {
	return &link{
		socket:       socket,
		writeTimeout: writeTimeout,
		mirrors:      make(map[*subscription]*mirroredSub),
		bySID:        make(map[string]*mirroredSub),
		unsent: fmt.Appendf(nil,
			"CONNECT {\"verbose\":false,\"headers\":true,\"no_responders\":%t,\"tidewire_hops\":%d}\r\n", noResponders, hops),
	}
}

// mirror has the next flush subscribe for s, unless the link has done so. pulled is the reply subject of a request for
// records, or empty.
func (l *link) mirror(s *subscription, filter, queue, pulled string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.mirrors[s]
	if m == nil {
		l.sids++
		m = &mirroredSub{original: s, sid: strconv.FormatUint(l.sids, 36)}
		l.mirrors[s] = m
		l.bySID[m.sid] = m
		l.unsent = fmt.Appendf(l.unsent, "SUB %s %s %s\r\n", filter, queue, m.sid)
	}
	if pulled != "" {
		m.pullReply = pulled
	}
}

// publish adds a copy of a message to what the next flush sends.
func (l *link) publish(o *protocol.Operation) {
	l.mu.Lock()
	defer l.mu.Unlock()
	size := len(o.Head) + len(o.Data)
	l.unsent = fmt.Appendf(l.unsent, "HPUB %s %s %d %d\r\n", o.Subject, o.Reply, len(o.Head), size)
	l.unsent = slices.Grow(l.unsent, size+len("\r\n"))
	l.unsent = append(l.unsent, o.Head...)
	l.unsent = append(l.unsent, o.Data...)
	l.unsent = append(l.unsent, "\r\n"...)
}

// pong has the next flush answer a PING.
func (l *link) pong() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsent = append(l.unsent, "PONG\r\n"...)
}

// forget has the next flush end the mirror of a subscription, if there is one.
func (l *link) forget(s *subscription) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m := l.mirrors[s]; m != nil {
		delete(l.mirrors, s)
		delete(l.bySID, m.sid)
		l.unsent = fmt.Appendf(l.unsent, "UNSUB %s\r\n", m.sid)
	}
}

// find returns the subscription that has a sid on the link.
func (l *link) find(sid []byte) (s *subscription, found bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if m := l.bySID[string(sid)]; m != nil {
		return m.original, true
	}
	return s, false
}

// pulls returns the reply subject of the last request for records, for each subscription that has had one.
func (l *link) pulls() map[*subscription]string {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make(map[*subscription]string)
	for s, m := range l.mirrors {
		if m.pullReply != "" {
			all[s] = m.pullReply
		}
	}
	return all
}

// flush sends what waits. If that fails, the link ends.
func (l *link) flush() {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	b := l.unsent
	l.unsent = nil
	l.mu.Unlock()
	for part := range slices.Chunk(b, 1<<20) {
		_ = l.socket.SetWriteDeadline(time.Now().Add(l.writeTimeout))
		if _, err := l.socket.Write(part); err != nil {
			_ = l.socket.Close()
			return
		}
	}
}

// finish ends the link after the other node has read everything: a client may send its last acks, and go at once.
func (l *link) finish() {
	_ = l.socket.SetReadDeadline(time.Now().Add(outbox.Lingering))
	if half, ok := l.socket.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
		_ = l.socket.Close()
	}
}
