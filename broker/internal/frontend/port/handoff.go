package port

import (
	"container/list"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/internal/auth"
)

// Handoff is a net.Listener for a server of net/http, gRPC or Kafka's protocol. Its connections come from the client
// port: a loop detaches a connection that speaks this protocol and offers it here.
type Handoff struct {
	addr   func() net.Addr
	conns  chan net.Conn
	done   chan struct{}
	resets bool         // its connections end with a TCP reset: see reset.go
	mu     sync.Mutex   // guards closed and sends to conns; never held for long
	closed bool         // Offer takes no more connections
	Open   atomic.Int64 // connections that were detached for this server and are not closed
}

// handoffQueue is how many detached connections may wait to be accepted.
const handoffQueue = 128

func newHandoff(addr func() net.Addr) *Handoff {
	return &Handoff{addr: addr, conns: make(chan net.Conn, handoffQueue), done: make(chan struct{})}
}

// Offer gives c to the server, which will accept or close it. It returns false if the queue is full or the listener is
// closed; then the caller closes c. It never blocks.
func (h *Handoff) Offer(c net.Conn) bool {
	if d, is := c.(*Detached); is {
		d.ResetOnClose(h.resets)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return false
	}
	select {
	case h.conns <- c:
		return true
	default:
		return false
	}
}

// Accept implements net.Listener.
func (h *Handoff) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *Handoff) Close() error {
	h.mu.Lock()
	if !h.closed {
		h.closed = true
		close(h.done)
	}
	h.mu.Unlock()
	for { // Offer adds nothing after closed is set
		select {
		case c := <-h.conns:
			_ = c.Close()
		default:
			return nil
		}
	}
}

// Addr implements net.Listener.
func (h *Handoff) Addr() net.Addr { return h.addr() }

// Detached is a connection that has left its event loop. Read first returns the bytes that the loop had already read.
type Detached struct {
	net.Conn
	first []byte
	// kept from the start: the socket of a client that has gone has no remote address, and servers expect one.
	remote       net.Addr
	count        *atomic.Int64 // the node's connections
	sameProtocol *atomic.Int64 // the connections with the same protocol
	identity     auth.Identity // of the client, as far as the connection tells it
	expiry       *time.Timer   // closes the connection when the client's certificate expires; nil if it has none
	unwatch      func()        // ends the watch for the revocation of that certificate
	adminAt      string        // where the admin API is served; empty: on this connection too
	kafka        bool
	since        time.Time
	closed       atomic.Bool
	resets       atomic.Bool // see ResetOnClose
	failures     *failures.Book
	all          *idleConns    // the node's list of idle connections
	idle         *list.Element // its entry in that list; nil: it is not idle
}

// Identity returns who the client is: the holder of its certificate, or an anonymous client.
func (d *Detached) Identity() auth.Identity { return d.identity }

// AdminElsewhere returns the address of the admin API if this connection only serves clients.
func (d *Detached) AdminElsewhere() string { return d.adminAt }

// The gRPC and HTTP servers get a net.Conn, and look for these methods.
var _ interface {
	Identity() auth.Identity
	AdminElsewhere() string
	SetIdle(bool)
} = (*Detached)(nil)

func (d *Detached) Read(b []byte) (int, error) {
	if len(d.first) > 0 {
		n := copy(b, d.first)
		d.first = d.first[n:]
		return n, nil
	}
	n, err := d.Conn.Read(b)
	if err != nil && d.kafka {
		d.failures.ClientEnded(&d.identity, d.since, err)
	} else if err != nil {
		d.failures.ConnectionEnded(&d.identity, err)
	}
	return n, err
}

// RemoteAddr is never nil.
func (d *Detached) RemoteAddr() net.Addr { return d.remote }

func (d *Detached) Close() error {
	if d.closed.CompareAndSwap(false, true) {
		d.count.Add(-1)
		d.sameProtocol.Add(-1)
		d.unwatch()
		d.SetIdle(false)
		if d.expiry != nil {
			d.expiry.Stop()
		}
	}
	if d.resets.Load() {
		return d.socket().Close() // TLS would announce an orderly close
	}
	return d.Conn.Close()
}

// NewDetached wraps a connection, and counts it in the node's connections and in sameProtocol until it is closed.
// first has the bytes that were already read from it.
func (pt *Port) NewDetached(c net.Conn, first []byte, remote net.Addr, id auth.Identity,
	sameProtocol *atomic.Int64) *Detached {
	pt.Connections.Add(1)
	sameProtocol.Add(1)
	d := &Detached{
		Conn:         c,
		first:        first,
		remote:       remote,
		identity:     id,
		count:        &pt.Connections,
		sameProtocol: sameProtocol,
		all:          &pt.idle,
		failures:     &pt.Failures,
		since:        time.Now(),
	}
	d.unwatch = pt.guard.OnRevoked(id, func() { _ = c.Close() }) // the server then closes d
	d.kafka = sameProtocol == &pt.Kafka.Open
	if d.kafka {
		pt.Failures.WatchLink(d.socket(), id)
	}
	if pt.AdminPort != nil {
		d.adminAt = pt.AdminAddr().String()
	}
	return d
}
