package broker

import (
	"bytes"
	"errors"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// protocol is the protocol of a connection.
type protocol uint8

const (
	protoUndecided protocol = iota // more bytes are needed
	protoForeign                   // none that this port serves
	protoWire                      // Tidewire's own
	protoHTTP1                     // metrics and health
	protoHTTP2                     // with prior knowledge: gRPC
)

// http2Preface opens every HTTP/2 connection that was not negotiated (RFC 9113, 3.4).
const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

var http1Methods = []string{"GET ", "HEAD ", "POST ", "PUT ", "DELETE ", "OPTIONS ", "PATCH ", "TRACE ", "CONNECT "}

// sniff recognises the protocol by the first bytes of a connection. More bytes never change a decision.
func sniff(b []byte) protocol {
	begins := func(opening string) (whole, possible bool) {
		n := min(len(b), len(opening))
		possible = string(b[:n]) == opening[:n]
		return possible && n == len(opening), possible
	}
	undecided := false
	for _, known := range []struct {
		opening string
		protocol
	}{{wire.Magic, protoWire}, {http2Preface, protoHTTP2}} {
		whole, possible := begins(known.opening)
		if whole {
			return known.protocol
		}
		undecided = undecided || possible
	}
	for _, method := range http1Methods {
		whole, possible := begins(method)
		if whole {
			return protoHTTP1
		}
		undecided = undecided || possible
	}
	if undecided {
		return protoUndecided
	}
	return protoForeign
}

// handoff is a net.Listener for a server of net/http or gRPC. Its connections come from the client port: a loop detaches a connection that
// speaks HTTP and offers it here.
type handoff struct {
	addr   func() net.Addr
	conns  chan net.Conn
	done   chan struct{}
	mu     sync.Mutex   // guards closed and sends to conns; never held for long
	closed bool         // offer takes no more connections
	open   atomic.Int64 // connections that were detached for this server and are not closed
}

// handoffQueue is how many detached connections may wait to be accepted.
const handoffQueue = 128

func newHandoff(addr func() net.Addr) *handoff {
	return &handoff{addr: addr, conns: make(chan net.Conn, handoffQueue), done: make(chan struct{})}
}

// offer gives c to the server. It returns false if the queue is full or the listener is closed; then the caller closes c. What it takes is
// accepted or closed. It never blocks.
func (h *handoff) offer(c net.Conn) bool {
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
func (h *handoff) Accept() (net.Conn, error) {
	select {
	case c := <-h.conns:
		return c, nil
	case <-h.done:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (h *handoff) Close() error {
	h.mu.Lock()
	if !h.closed {
		h.closed = true
		close(h.done)
	}
	h.mu.Unlock()
	for { // offer adds nothing after closed is set
		select {
		case c := <-h.conns:
			_ = c.Close()
		default:
			return nil
		}
	}
}

// Addr implements net.Listener.
func (h *handoff) Addr() net.Addr { return h.addr() }

// detached is a connection that has left its loop, with the bytes that the loop had read from it.
type detached struct {
	net.Conn
	first        []byte
	remote       net.Addr      // kept from the start: the socket of a client that has gone has no remote address, and servers expect one
	count        *atomic.Int64 // the node's connections
	sameProtocol *atomic.Int64 // the connections with the same protocol
	identity     auth.Identity // of the client, as far as the connection tells it
	expiry       *time.Timer   // closes the connection when the client's certificate expires; nil if it has none
	adminAt      string        // where the admin API is served; empty: on this connection too
	closed       atomic.Bool
}

// Identity returns who the client is: the holder of its certificate, or an anonymous client.
func (d *detached) Identity() auth.Identity { return d.identity }

// AdminElsewhere returns the address of the admin API if this connection only serves clients.
func (d *detached) AdminElsewhere() string { return d.adminAt }

func (d *detached) Read(b []byte) (int, error) {
	if len(d.first) > 0 {
		n := copy(b, d.first)
		d.first = d.first[n:]
		return n, nil
	}
	return d.Conn.Read(b)
}

// RemoteAddr is never nil.
func (d *detached) RemoteAddr() net.Addr { return d.remote }

func (d *detached) Close() error {
	if d.closed.CompareAndSwap(false, true) {
		d.count.Add(-1)
		d.sameProtocol.Add(-1)
		if d.expiry != nil {
			d.expiry.Stop()
		}
	}
	return d.Conn.Close()
}

// newDetached makes a connection that is counted in the node until it is closed. speaks counts those with the same protocol.
func (n *Node) newDetached(c net.Conn, first []byte, remote net.Addr, id auth.Identity, speaks *atomic.Int64) *detached {
	n.connections.Add(1)
	speaks.Add(1)
	d := &detached{Conn: c, first: first, remote: remote, identity: id, count: &n.connections, sameProtocol: speaks}
	if n.adminPort != nil {
		d.adminAt = n.AdminAddr().String()
	}
	return d
}

// detach makes a connection from c that is independent of gnet. The caller closes c next. It runs on c's loop.
func (n *Node) detach(c gnet.Conn, first []byte, speaks *atomic.Int64) (net.Conn, error) {
	if c.OutboundBuffered() != 0 {
		return nil, errors.New("the node has already written to it")
	}
	fd, err := c.Dup()
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), "detached")
	defer f.Close()
	nc, err := net.FileConn(f) // has a duplicate of its own, which joins Go's poller
	if err != nil {
		return nil, err
	}
	remote := net.Addr(&net.TCPAddr{})
	if a := c.RemoteAddr(); a != nil {
		remote = a
	}
	return n.newDetached(nc, bytes.Clone(first), remote, anonymous(remote), speaks), nil // gnet's connection is subtracted when it closes
}

// handOver detaches the session's connection and gives it to the server behind h. The session ends.
func (s *session) handOver(h *handoff) {
	first, _ := s.conn.Peek(-1)
	c, err := s.node.detach(s.conn, first, &h.open)
	switch {
	case err != nil:
		s.log.Warn("a connection could not be detached", zap.Error(err))
	case !h.offer(c):
		s.log.Info("too many connections wait for the HTTP server: this one is closed")
		_ = c.Close()
	}
	s.hangUp() // if the connection was detached, this closes only gnet's descriptor
}

// printable is the beginning of the first line that a foreign client sent, for the log.
func printable(b []byte) string {
	line, _, _ := strings.Cut(string(b[:min(len(b), 32)]), "\n")
	return string(slices.DeleteFunc([]rune(line), func(r rune) bool { return r < ' ' || r > '~' }))
}
