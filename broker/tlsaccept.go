package broker

import (
	"container/list"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// A node with certificates serves only TLS. Each new connection gets a goroutine, which shakes hands and reads the first bytes, within
// HandshakeTimeout. Then the connection goes to an event loop, to the HTTP or gRPC server, or to peers. ALPN decides only between clients
// and other nodes; sniff decides the rest, as in a node without TLS.

// serverProtocols are the protocols of ALPN that the node offers, the preferred first. Tools that know both versions of HTTP get the pages
// of HTTP/1.1; gRPC knows only h2.
var serverProtocols = []string{creds.ProtocolPeer, creds.ProtocolClient, "http/1.1", "h2"}

// tlsResult is how a TLS handshake ended.
type tlsResult uint8

const (
	tlsOK          tlsResult = iota
	tlsPlain                 // the client does not use TLS
	tlsCertificate           // the client's certificate is not valid here
	tlsSilent                // the client sent nothing for too long, or too many others came meanwhile
	tlsFailed                // anything else, such as a client that does not accept the node's certificate
	tlsResults
)

var tlsResultNames = [tlsResults]string{"ok", "plain", "certificate", "silent", "failed"}

func (r tlsResult) String() string { return tlsResultNames[r] }

// mostHandshakes is how many handshakes may be under way on the client port. One more ends the oldest: an honest client needs
// milliseconds, so those that are silent go first.
const mostHandshakes = 1024

// handshakes are the connections to the client port that have not shown yet what they are.
type handshakes struct {
	node    *Node
	mu      sync.Mutex // guards the fields below
	closed  bool
	open    list.List // of *net.TCPConn, the oldest first
	running sync.WaitGroup
	results [tlsResults]atomic.Int64
}

// begin takes a connection that the acceptor has admitted and counted.
func (h *handshakes) begin(c *net.TCPConn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		h.node.connections.Add(-1)
		_ = c.Close()
		return
	}
	if h.open.Len() >= max(min(mostHandshakes, h.node.config().MaxConnections/4), 16) {
		oldest := h.open.Front()
		_ = oldest.Value.(*net.TCPConn).Close()
		h.open.Remove(oldest)
	}
	e := h.open.PushBack(c)
	h.running.Go(func() {
		known := func() { // the connection ends with its new owner from now on
			h.mu.Lock()
			h.open.Remove(e) // does nothing if begin has removed it
			h.mu.Unlock()
		}
		h.serve(c, known)
	})
}

// stop ends all handshakes. No connection begins one after that, or is on its way to a loop.
func (h *handshakes) stop() {
	h.mu.Lock()
	h.closed = true
	for e := h.open.Front(); e != nil; e = e.Next() {
		_ = e.Value.(*net.TCPConn).Close()
	}
	h.mu.Unlock()
	h.running.Wait()
}

func (h *handshakes) serve(c *net.TCPConn, known func()) {
	n := h.node
	_ = c.SetDeadline(time.Now().Add(n.config().HandshakeTimeout))
	s, err := n.shakeHands(c)
	var said protocol
	var first []byte
	if err == nil {
		said, first, err = readOpening(s)
	}
	defer known()
	if err == nil && s.forPeers() {
		n.peerArrived(s, first, known)
		return
	}
	known()
	if err == nil && said == protoWire {
		s.enroll(first)
		return
	}
	n.counts().Accepted.Add(1)
	defer n.connections.Add(-1) // those that go on are counted again
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded) && s != nil:
		n.closures[closedHandshake].Add(1)
		_ = c.SetDeadline(time.Now().Add(time.Second))
		s.refuse(&wire.Error{Code: wire.CodeIdle, Bits: wire.ErrorRetriable, Message: fmt.Sprintf("no HELLO within %s", n.config().HandshakeTimeout)})
	case err != nil:
		_ = c.Close()
	case said == protoHTTP1 && n.adminPort != nil:
		_, _ = s.Write(n.misdirected())
		_ = s.Close()
	case said == protoHTTP1:
		s.handOver(n.http1, first)
	case said == protoHTTP2:
		s.handOver(n.http2, first)
	default:
		n.log.Info("neither a Tidewire client nor HTTP", zap.Stringer("client", c.RemoteAddr()), zap.String("first", printable(first)), zap.Int("bytes", len(first)))
		n.counts().Foreign.Add(1)
		_ = s.Close()
	}
}

// tlsStream is a connection after its TLS handshake, until a loop gets it. It blocks.
type tlsStream struct {
	*tls.Conn
	node     *Node
	socket   *net.TCPConn
	below    *tlsRecords
	identity auth.Identity
}

// shakeHands makes the TLS handshake. The caller has set a deadline. After an error, the caller closes c.
func (n *Node) shakeHands(c *net.TCPConn) (*tlsStream, error) {
	s := &tlsStream{node: n, socket: c, below: &tlsRecords{Conn: c}, identity: anonymous(c.RemoteAddr())}
	s.Conn = tls.Server(s.below, n.tls)
	err := s.Handshake()
	result := tlsOK
	plain, _ := errors.AsType[tls.RecordHeaderError](err)
	_, certificate := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case err == nil:
		if shown := s.ConnectionState().PeerCertificates; len(shown) > 0 {
			holder, _ := creds.HolderOf(shown[0]) // the handshake has failed if it has none
			s.identity.Name, s.identity.Method, s.identity.Node = holder.Name, "certificate", holder.Role == creds.Node
			s.identity.Expires = shown[0].NotAfter
		}
	case certificate, errors.Is(err, creds.ErrHolder):
		result = tlsCertificate
	case plain.Conn != nil:
		result = tlsPlain
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, net.ErrClosed):
		result = tlsSilent
		n.closures[closedHandshake].Add(1)
	case errors.Is(err, io.EOF): // a probe that only connects
		result = tlsFailed
		return nil, err
	default:
		result = tlsFailed
	}
	n.handshakes.results[result].Add(1)
	if err != nil {
		n.log.Info("a TLS handshake failed", zap.Stringer("client", c.RemoteAddr()), zap.Stringer("result", result), zap.Error(err))
		switch result {
		case tlsPlain:
			refusePlain(c, plain.RecordHeader[:])
		case tlsCertificate, tlsFailed:
			if result == tlsCertificate {
				n.audit.refused(&s.identity, actionConnect, "", err)
			}
			linger(c) // so that the client reads the alert, which says why
		}
		return nil, err
	}
	return s, nil
}

// forPeers reports whether the other end has asked for the protocol of nodes.
func (s *tlsStream) forPeers() bool {
	return s.ConnectionState().NegotiatedProtocol == creds.ProtocolPeer
}

// Close tells the other end that nothing follows, if that is possible at once, and closes the connection.
func (s *tlsStream) Close() error {
	stop := time.AfterFunc(100*time.Millisecond, func() { _ = s.socket.Close() })
	defer stop.Stop()
	return s.Conn.Close()
}

// refuse answers with an error, and closes the connection when the client has had time to read it.
func (s *tlsStream) refuse(err *wire.Error) {
	last := *err // err may belong to several connections
	last.Bits |= wire.ErrorEndsConnection
	s.node.counts().Refused.Add(err.Code, 1)
	_, _ = s.Write(last.AppendTo(nil, 0))
	_ = s.CloseWrite()
	linger(s.socket)
}

// A connection lingers for at most lingerTime, and until lingerBytes were read from it.
const (
	lingerTime  = time.Second
	lingerBytes = 1 << 20
)

// linger closes a connection to which the node has written its last. It first reads what still comes, for a moment: if bytes arrived at a
// closed connection, the other end might not read the node's answer.
func linger(c *net.TCPConn) {
	_ = c.CloseWrite()
	_ = c.SetReadDeadline(time.Now().Add(lingerTime))
	_, _ = io.CopyN(io.Discard, c, lingerBytes)
	_ = c.Close()
}

// enroll gives the connection to a loop. first are bytes that have been read from it.
func (s *tlsStream) enroll(first []byte) {
	s.below.onLoop = true
	if err := s.node.door.take(s.socket, entrant{tls: s.Conn, below: s.below, first: first, identity: s.identity}); err != nil {
		s.node.log.Warn("a connection cannot be served", zap.Error(err))
	}
}

// handOver gives the connection to an HTTP server.
func (s *tlsStream) handOver(h *handoff, first []byte) {
	_ = s.socket.SetDeadline(time.Time{})
	d := s.node.newDetached(s, first, s.RemoteAddr(), s.identity, &h.open)
	if expires := s.identity.Expires; !expires.IsZero() {
		d.expiry = time.AfterFunc(time.Until(expires), func() { _ = s.Close() }) // the server then closes d
	}
	if !h.offer(d) {
		_ = d.Close()
	}
}

// secure has the session use TLS. It runs in OnOpen.
func (s *session) secure(e *enrollment) {
	c := &secured{Conn: s.conn, tls: e.tls, below: e.below, loop: s.loop, plain: append(s.loop.buffer(), e.first...)}
	s.conn, s.secured, s.identity = c, c, e.identity
	s.loop.yield(func() { // more may have arrived with the handshake, and gnet does not know of it
		if s.state != stateClosed {
			s.contained((*session).received)
		}
	})
}

// anonymous is the identity of a client that has not shown who it is.
func anonymous(remote net.Addr) auth.Identity {
	id := auth.Identity{Method: "none"}
	if tcp, ok := remote.(*net.TCPAddr); ok {
		id.Remote = netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
	}
	return id
}

// readOpening reads the first bytes of a connection, until they decide about its protocol.
func readOpening(c net.Conn) (said protocol, first []byte, err error) {
	b := make([]byte, len(http2Preface)) // enough for any decision
	have := 0
	for {
		n, err := c.Read(b[have:])
		have += n
		if said := sniff(b[:have]); have > 0 && said != protoUndecided {
			return said, b[:have], nil
		}
		if err != nil {
			return protoForeign, b[:have], err
		}
	}
}

const onlyTLS = "this node serves only TLS"

// refusePlain answers a client that does not use TLS, in its own protocol. header is how the client began.
func refusePlain(c *net.TCPConn, header []byte) {
	var answer []byte
	switch said := sniff(header); {
	case said == protoWire:
		answer = (&wire.Error{Code: wire.CodeAuth, Bits: wire.ErrorEndsConnection,
			Message: onlyTLS + ": connect with a certificate or a token"}).AppendTo(nil, 0)
	case strings.HasPrefix(string(header), "PRI"):
		answer = goawayHTTP2(onlyTLS + ": connect with a certificate or a token")
	case said != protoForeign:
		answer = badRequest(onlyTLS + ": use https, with a certificate or a token")
	default:
		return
	}
	_ = c.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = c.Write(answer)
	linger(c)
}

func badRequest(why string) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s\n", len(why)+1, why)
}

// goawayHTTP2 is what an HTTP/2 server sends to a client that has to use TLS: empty SETTINGS, and GOAWAY with INADEQUATE_SECURITY (RFC 9113, 6.8).
func goawayHTTP2(why string) []byte {
	b := []byte{0, 0, 0, 4, 0, 0, 0, 0, 0}
	b = append(b, 0, 0, byte(8+len(why)), 7, 0, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, 0) // no request was served
	b = binary.BigEndian.AppendUint32(b, 0xc)
	return append(b, why...)
}

// noTLS is the answer to a client that begins with TLS, in a node without. HTTP clients recognize it, and others see that it is not TLS.
func noTLS() []byte {
	return badRequest("this node does not use TLS: connect without it, or give the node certificates (tidewire cert init)")
}

// foreign ends a connection that speaks no protocol of this port. A client that begins with TLS learns that the node has none.
func (s *session) foreign(b []byte) {
	if b[0] == 0x16 && s.secured == nil { // the first record of a TLS handshake
		s.log.Info("a client wants TLS, and this node has no certificates")
		s.write(noTLS())
	} else {
		s.log.Info("neither a Tidewire client nor HTTP", zap.String("first", printable(b)), zap.Int("bytes", len(b)))
	}
	s.loop.count.Foreign.Add(1)
	s.closeAfterOutput()
}
