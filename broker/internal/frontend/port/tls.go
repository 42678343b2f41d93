package port

import (
	"container/list"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// A node with certificates serves only TLS. Each new connection gets a goroutine, which shakes hands and reads the first bytes, within
// HandshakeTimeout. Then the connection goes to an event loop, to the HTTP or gRPC server, or to peers. ALPN decides only between clients
// and other nodes; sniff decides the rest, as in a node without TLS.

// TLSResult is how a TLS handshake ended.
type TLSResult uint8

const (
	tlsOK          TLSResult = iota
	tlsPlain                 // the client does not use TLS
	tlsCertificate           // the client's certificate is not valid here
	tlsSilent                // the client sent nothing for too long, or too many others came meanwhile
	tlsFailed                // anything else, such as a client that does not accept the node's certificate
	TLSResults
)

var tlsResultNames = [TLSResults]string{"ok", "plain", "certificate", "silent", "failed"}

func (r TLSResult) String() string { return tlsResultNames[r] }

// mostHandshakes is how many handshakes may be under way on the client port. One more ends the oldest: an honest client needs
// milliseconds, so those that are silent go first.
const mostHandshakes = 1024

// Handshakes are the connections to the client port that have not shown yet what they are.
type Handshakes struct {
	port    *Port
	mu      sync.Mutex // guards the fields below
	closed  bool
	open    list.List // of sys.Conn, the oldest first
	running sync.WaitGroup
	Results [TLSResults]atomic.Int64
}

// begin takes a connection that the acceptor has admitted and counted.
func (h *Handshakes) begin(c sys.Conn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		h.port.Connections.Add(-1)
		h.abort(c)
		return
	}
	if h.open.Len() >= max(min(mostHandshakes, h.port.Config().MaxConnections/4), 16) {
		oldest := h.open.Front()
		h.abort(oldest.Value.(sys.Conn))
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
func (h *Handshakes) stop() {
	h.mu.Lock()
	h.closed = true
	for e := h.open.Front(); e != nil; e = e.Next() {
		h.abort(e.Value.(sys.Conn))
	}
	h.mu.Unlock()
	h.running.Wait()
}

// abort closes a connection whose client should try again.
func (h *Handshakes) abort(c sys.Conn) {
	resetOnClose(c, h.port.MayBeKafka(nil))
	_ = c.Close()
}

func (h *Handshakes) serve(c sys.Conn, known func()) {
	pt := h.port
	_ = c.SetDeadline(time.Now().Add(pt.Config().HandshakeTimeout))
	s, err := pt.ShakeHands(c)
	var said sniff.Protocol
	var first []byte
	if err == nil {
		said, first, err = sniff.Read(s)
	}
	defer known()
	if err == nil && s.forPeers() {
		pt.peerArrived(s, first, known)
		return
	}
	known()
	if err == nil && said == sniff.Wire {
		s.enroll(first)
		return
	}
	pt.Counts().Accepted.Add(1)
	defer pt.Connections.Add(-1) // those that go on are counted again
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded) && s != nil:
		pt.Closures[env.ClosedHandshake].Add(1)
		_ = c.SetDeadline(time.Now().Add(time.Second))
		if pt.MayBeKafka(first) {
			_ = s.Close()
			return
		}
		s.refuse(&wire.Error{Code: wire.CodeIdle, Bits: wire.ErrorRetriable, Message: fmt.Sprintf("no HELLO within %s", pt.Config().HandshakeTimeout)})
	case err != nil:
		_ = c.Close()
	case said == sniff.HTTP1:
		s.handOver(pt.HTTP1, first)
	case said == sniff.HTTP2:
		s.handOver(pt.HTTP2, first)
	case said == sniff.Kafka && pt.ServesKafka(s.Identity.Remote):
		s.handOver(pt.Kafka, first)
	default:
		pt.Log.Info("neither a Tidewire client nor HTTP", zap.Stringer("client", c.RemoteAddr()), zap.String("first", sniff.Printable(first)), zap.Int("bytes", len(first)))
		pt.Counts().Foreign.Add(1)
		_ = s.Close()
	}
}

// TLSStream is a connection after its TLS handshake, until a loop gets it. It blocks.
type TLSStream struct {
	*tls.Conn
	port     *Port
	socket   sys.Conn
	below    *TLSRecords
	Identity auth.Identity
}

// ShakeHands makes the TLS handshake. The caller has set a deadline. After an error, the caller closes c.
func (pt *Port) ShakeHands(c sys.Conn) (*TLSStream, error) {
	s := &TLSStream{port: pt, socket: c, below: &TLSRecords{Conn: c}, Identity: access.Anonymous(c.RemoteAddr())}
	s.Conn = tls.Server(s.below, pt.TLS)
	err := s.Handshake()
	result := tlsOK
	plain, _ := errors.AsType[tls.RecordHeaderError](err)
	_, certificate := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case err == nil:
		if shown := s.ConnectionState().PeerCertificates; len(shown) > 0 {
			access.Certified(&s.Identity, shown[0])
			pt.guard.NoteCertificate(&s.Identity, shown[0])
		}
	case certificate, errors.Is(err, creds.ErrHolder):
		result = tlsCertificate
	case plain.Conn != nil:
		result = tlsPlain
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, net.ErrClosed):
		result = tlsSilent
		pt.Closures[env.ClosedHandshake].Add(1)
	case errors.Is(err, io.EOF): // a probe that only connects
		result = tlsFailed
		return nil, err
	default:
		result = tlsFailed
	}
	pt.Handshakes.Results[result].Add(1)
	if err != nil {
		pt.Log.Info("a TLS handshake failed", zap.Stringer("client", c.RemoteAddr()), zap.Stringer("result", result), zap.Error(err))
		pt.countHandshake(&s.Identity, result, err)
		switch result {
		case tlsPlain:
			refusePlain(c, plain.RecordHeader[:])
		case tlsCertificate, tlsFailed:
			if result == tlsCertificate {
				_ = pt.guard.Unknown(&s.Identity, err)
			}
			sys.Linger(c) // so that the client reads the alert, which says why
		}
		return nil, err
	}
	return s, nil
}

// OpenSSL sends its alert without encryption, which crypto/tls reports as a bad record MAC.
var rejectedByClient = regexp.MustCompile(`^remote error: .*certificate|bad record MAC`)

// countHandshake counts a failed handshake as a refusal, unless the client has only gone, as probes do.
func (pt *Port) countHandshake(id *auth.Identity, result TLSResult, err error) {
	words := err.Error()
	about := wire.About{}
	if e, is := errors.AsType[*tls.CertificateVerificationError](err); is && len(e.UnverifiedCertificates) > 0 {
		words = fmt.Sprintf("the client shows a certificate for %q: %v", e.UnverifiedCertificates[0].Subject.CommonName, e.Err)
	} else if rejectedByClient.MatchString(words) {
		words = "the client seems to reject the certificate of the node (" + words + ")"
		about.Detail = wire.DetailDistrusted
	} else if result == tlsPlain {
		words = "the client does not use TLS"
	} else if _, gone := errors.AsType[syscall.Errno](err); gone || result == tlsSilent {
		return
	}
	pt.Failures.Add(failures.Refusal("", id, "", diagnose.ReasonTLS, words, about))
}

// forPeers reports whether the other end has asked for the protocol of nodes.
func (s *TLSStream) forPeers() bool {
	return s.ConnectionState().NegotiatedProtocol == creds.ProtocolPeer
}

// Close tells the other end that nothing follows, if that is possible at once, and closes the connection.
func (s *TLSStream) Close() error {
	stop := time.AfterFunc(100*time.Millisecond, func() { _ = s.socket.Close() })
	defer stop.Stop()
	return s.Conn.Close()
}

// refuse answers with an error, and closes the connection when the client has had time to read it.
func (s *TLSStream) refuse(err *wire.Error) {
	last := *err // err may belong to several connections
	last.Bits |= wire.ErrorEndsConnection
	s.port.Counts().Refused.Add(err.Code, 1)
	_, _ = s.Write(last.AppendTo(nil, 0))
	_ = s.CloseWrite()
	sys.Linger(s.socket)
}

// enroll gives the connection to a loop. first are bytes that have been read from it.
func (s *TLSStream) enroll(first []byte) {
	s.below.onLoop = true
	if err := s.port.Native.Take(s.socket, Entrant{TLS: s.Conn, Below: s.below, First: first, Identity: s.Identity}); err != nil {
		s.port.Log.Warn("a connection cannot be served", zap.Error(err))
	}
}

// handOver gives the connection to the server of its protocol.
func (s *TLSStream) handOver(h *Handoff, first []byte) {
	_ = s.socket.SetDeadline(time.Time{})
	d := s.port.NewDetached(s, first, s.RemoteAddr(), s.Identity, &h.Open)
	if expires := s.Identity.Expires; !expires.IsZero() {
		d.expiry = time.AfterFunc(time.Until(expires), func() { _ = s.Close() }) // the server then closes d
	}
	if !h.Offer(d) {
		_ = d.Close()
	}
}

const onlyTLS = "this node serves only TLS"

// refusePlain answers a client that does not use TLS, in its own protocol. header is how the client began.
func refusePlain(c sys.Conn, header []byte) {
	var answer []byte
	switch said := sniff.Of(header); {
	case said == sniff.Wire:
		answer = (&wire.Error{Code: wire.CodeAuth, Bits: wire.ErrorEndsConnection,
			Message: onlyTLS + ": connect with a certificate or a token"}).AppendTo(nil, 0)
	case strings.HasPrefix(string(header), "PRI"):
		answer = goawayHTTP2(onlyTLS + ": connect with a certificate or a token")
	case said != sniff.Foreign && said != sniff.Kafka: // its protocol has no such answer
		answer = badRequest(onlyTLS + ": use https, with a certificate or a token")
	default:
		return
	}
	_ = c.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = c.Write(answer)
	sys.Linger(c)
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

// NoTLS is the answer to a client that begins with TLS, in a node without. HTTP clients recognize it, and others see that it is not TLS.
func NoTLS() []byte {
	return badRequest("this node does not use TLS: connect without it, or give the node certificates (tidewire cert init)")
}

// peerArrived serves a connection whose other end has asked for the protocol of nodes in its TLS handshake. first is what was read from it.
// known is called before the connection goes to peers.
func (pt *Port) peerArrived(s *TLSStream, first []byte, known func()) {
	pt.Counts().Accepted.Add(1)
	defer pt.Connections.Add(-1) // a connection that goes on is counted again
	if !pt.Clustered {
		s.refuse(peer.ErrNoPeers)
		return
	}
	c := pt.NewDetached(peer.AcceptedConn(s.Conn, &s.below.Conn), first, s.RemoteAddr(), s.Identity, &pt.peers.Open)
	h, err := peer.ReadHello(c)
	if _, network := errors.AsType[net.Error](err); network || errors.Is(err, io.EOF) {
		_ = c.Close()
		return
	}
	switch {
	case err != nil:
	case h.Role == wire.RolePeer && h.Mechanism == peer.CertMechanism:
		known()
		err = pt.peers.GiveCert(s.Conn, &s.Identity, h.Credentials)
	case h.Role != wire.RolePeer || !s.Identity.Node:
		err = peer.ErrNotPeer
	case h.Mechanism != peer.SecretMechanism:
		err = &wire.Error{Code: wire.CodeAuth, Message: fmt.Sprintf("nodes prove the cluster's secret by %s, not by %q", peer.SecretMechanism, h.Mechanism)}
	default:
		known()
		_ = c.SetDeadline(time.Time{})
		pt.peers.Accept(c, &h)
		return
	}
	if err != nil && err != peer.ErrNoKey { // which is an answer, and not a refusal
		_ = pt.guard.Unknown(&s.Identity, err)
		pt.Log.Warn("a connection is refused that asked for the protocol of nodes", zap.String("name", s.Identity.Name), zap.Stringer("client", s.Identity.Remote), zap.Error(err))
	}
	if err != nil {
		s.refuse(pt.WireError(err))
	}
	_ = c.Close()
}
