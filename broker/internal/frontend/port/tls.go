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

// A node with certificates serves only TLS. Each new connection gets a goroutine, which makes the handshake and reads the
// first bytes, within HandshakeTimeout. Then the connection goes to an event loop, to the HTTP, gRPC or Kafka server, or to
// package peer. ALPN only tells nodes from clients. The first bytes tell a client's protocol, as on a node without TLS.

// TLSResult is how a TLS handshake ended.
type TLSResult uint8

// The values of TLSResult, and their number.
const (
	TLSOK          TLSResult = iota
	TLSPlain                 // the client does not use TLS
	TLSCertificate           // the client's certificate is not valid here
	TLSSilent                // the client sent nothing for too long, or too many others came meanwhile
	TLSFailed                // anything else, such as a client that does not accept the node's certificate
	TLSResults
)

var tlsResultNames = [TLSResults]string{"ok", "plain", "certificate", "silent", "failed"}

func (r TLSResult) String() string { return tlsResultNames[r] }

// maxHandshakes is how many handshakes may be under way on the client port. One more ends the oldest: an honest client
// needs milliseconds, so those that are silent go first.
const maxHandshakes = 1024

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
	limit := max(min(maxHandshakes, h.port.Config().MaxConnections/4), 16)
	if h.open.Len() >= limit {
		oldest := h.open.Front()
		h.abort(oldest.Value.(sys.Conn))
		h.open.Remove(oldest)
	}
	e := h.open.PushBack(c)
	h.running.Go(func() {
		untrack := func() { // from now on, the connection's new owner closes it
			h.mu.Lock()
			h.open.Remove(e) // does nothing if begin has removed it
			h.mu.Unlock()
		}
		h.serve(c, untrack)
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

// serve makes the handshake, and gives the connection to the server of its protocol. It calls untrack when the protocol
// is known, after which neither begin nor stop closes the connection.
func (h *Handshakes) serve(c sys.Conn, untrack func()) {
	pt := h.port
	_ = c.SetDeadline(time.Now().Add(pt.Config().HandshakeTimeout))
	s, err := pt.HandshakeTLS(c)
	var protocol sniff.Protocol
	var first []byte
	if err == nil {
		protocol, first, err = sniff.Read(s)
	}
	defer untrack()
	if err == nil && s.forPeers() {
		pt.servePeer(s, first, untrack)
		return
	}
	untrack()
	if err == nil && protocol == sniff.Wire {
		s.giveToLoop(first)
		return
	}
	pt.Counts().Accepted.Add(1)
	defer pt.Connections.Add(-1) // those that continue are counted again
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded) && s != nil: // the handshake has succeeded, but nothing followed
		pt.Closures[env.ClosedHandshake].Add(1)
		_ = c.SetDeadline(time.Now().Add(time.Second))
		if pt.MayBeKafka(first) {
			_ = s.Close()
			return
		}
		s.refuse(&wire.Error{
			Code:    wire.CodeIdle,
			Bits:    wire.ErrorRetriable,
			Message: fmt.Sprintf("no HELLO within %s", pt.Config().HandshakeTimeout),
		})
	case err != nil:
		_ = c.Close()
	case protocol == sniff.HTTP1:
		s.handOver(pt.HTTP1, first)
	case protocol == sniff.HTTP2:
		s.handOver(pt.HTTP2, first)
	case protocol == sniff.Kafka && pt.ServesKafka(s.Identity.Remote):
		s.handOver(pt.Kafka, first)
	default:
		pt.Log.Info("neither a Tidewire client nor HTTP", zap.Stringer("client", c.RemoteAddr()),
			zap.String("first", sniff.Printable(first)), zap.Int("bytes", len(first)))
		pt.Counts().Foreign.Add(1)
		_ = s.Close()
	}
}

// TLSStream is a connection after its TLS handshake, until a loop gets it. It blocks.
type TLSStream struct {
	*tls.Conn
	port     *Port
	socket   sys.Conn
	records  *TLSRecords
	Identity auth.Identity
}

// HandshakeTLS makes the TLS handshake. The caller has set a deadline. After an error, the caller closes c.
func (pt *Port) HandshakeTLS(c sys.Conn) (*TLSStream, error) {
	s := &TLSStream{port: pt, socket: c, records: &TLSRecords{Conn: c}, Identity: access.Anonymous(c.RemoteAddr())}
	s.Conn = tls.Server(s.records, pt.TLS)
	err := s.Handshake()
	result := TLSOK
	headerErr, _ := errors.AsType[tls.RecordHeaderError](err)
	_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case err == nil:
		if certificates := s.ConnectionState().PeerCertificates; len(certificates) > 0 {
			access.Certified(&s.Identity, certificates[0])
			pt.guard.NoteCertificate(&s.Identity, certificates[0])
		}
	case badCertificate, errors.Is(err, creds.ErrHolder):
		result = TLSCertificate
	case headerErr.Conn != nil: // the first bytes are no TLS record
		result = TLSPlain
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, net.ErrClosed):
		result = TLSSilent
		pt.Closures[env.ClosedHandshake].Add(1)
	case errors.Is(err, io.EOF): // a probe that only connects
		result = TLSFailed
		return nil, err
	default:
		result = TLSFailed
	}
	pt.Handshakes.Results[result].Add(1)
	if err != nil {
		pt.Log.Info("a TLS handshake failed", zap.Stringer("client", c.RemoteAddr()),
			zap.Stringer("result", result), zap.Error(err))
		pt.countHandshake(&s.Identity, result, err)
		switch result {
		case TLSPlain:
			refusePlain(c, headerErr.RecordHeader[:])
		case TLSCertificate, TLSFailed:
			if result == TLSCertificate {
				_ = pt.guard.Unknown(&s.Identity, err)
			}
			sys.Linger(c) // so that the client reads the alert, which says why
		}
		return nil, err
	}
	return s, nil
}

// rejectedByClient matches the errors of a handshake in which the client has rejected the node's certificate.
// OpenSSL sends its alert without encryption, which crypto/tls reports as a bad record MAC.
var rejectedByClient = regexp.MustCompile(`^remote error: .*certificate|bad record MAC`)

// countHandshake counts a failed handshake as a refusal, unless the client has only gone, as probes do.
func (pt *Port) countHandshake(id *auth.Identity, result TLSResult, err error) {
	message := err.Error()
	about := wire.About{}
	if e, is := errors.AsType[*tls.CertificateVerificationError](err); is && len(e.UnverifiedCertificates) > 0 {
		message = fmt.Sprintf("the client shows a certificate for %q: %v",
			e.UnverifiedCertificates[0].Subject.CommonName, e.Err)
	} else if rejectedByClient.MatchString(message) {
		message = "the client seems to reject the certificate of the node (" + message + ")"
		about.Detail = wire.DetailDistrusted
	} else if result == TLSPlain {
		message = "the client does not use TLS"
	} else if _, disconnected := errors.AsType[syscall.Errno](err); disconnected || result == TLSSilent {
		return
	}
	pt.Failures.Add(failures.Refusal("", id, "", diagnose.ReasonTLS, message, about))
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

// giveToLoop gives the connection to a loop. first are bytes that have been read from it.
func (s *TLSStream) giveToLoop(first []byte) {
	s.records.onLoop = true
	entrant := Entrant{TLS: s.Conn, Below: s.records, First: first, Identity: s.Identity}
	if err := s.port.Native.Take(s.socket, entrant); err != nil {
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

// OnlyTLS begins the answer to a client that does not use TLS.
const OnlyTLS = "this node serves only TLS"

// refusePlain answers a client that does not use TLS, in its own protocol. header is how the client began.
func refusePlain(c sys.Conn, header []byte) {
	var answer []byte
	protocol := sniff.Of(header)
	switch {
	case protocol == sniff.Wire:
		refusal := &wire.Error{
			Code:    wire.CodeAuth,
			Bits:    wire.ErrorEndsConnection,
			Message: OnlyTLS + ": connect with a certificate or a token",
		}
		answer = refusal.AppendTo(nil, 0)
	case strings.HasPrefix(string(header), "PRI"): // the preface of HTTP/2
		answer = goawayHTTP2(OnlyTLS + ": connect with a certificate or a token")
	case protocol != sniff.Foreign && protocol != sniff.Kafka: // Kafka's protocol has no such answer
		answer = badRequest(OnlyTLS + ": use https, with a certificate or a token")
	default:
		return
	}
	_ = c.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = c.Write(answer)
	sys.Linger(c)
}

func badRequest(why string) []byte {
	return fmt.Appendf(nil, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s\n",
		len(why)+1, why)
}

// goawayHTTP2 is what an HTTP/2 server sends to a client that has to use TLS: empty SETTINGS, and GOAWAY with
// INADEQUATE_SECURITY (RFC 9113, 6.8).
func goawayHTTP2(why string) []byte {
	const settings, goaway, inadequateSecurity = 4, 7, 0xc
	// A frame header is the length (3 bytes), the type, the flags and the stream (4 bytes).
	b := []byte{0, 0, 0, settings, 0, 0, 0, 0, 0}
	b = append(b, 0, 0, byte(8+len(why)), goaway, 0, 0, 0, 0, 0)
	b = binary.BigEndian.AppendUint32(b, 0) // no request was served
	b = binary.BigEndian.AppendUint32(b, inadequateSecurity)
	return append(b, why...)
}

// NoTLS is the answer to a client that begins with TLS, in a node without. HTTP clients recognize it, and
// others see that it is not TLS.
func NoTLS() []byte {
	return badRequest("this node does not use TLS: connect without it, or give the node certificates (tidewire cert init)")
}

// servePeer serves a connection whose other end has asked for the protocol of nodes in its TLS handshake. first is what
// was read from it. untrack is called before the connection goes to peers.
func (pt *Port) servePeer(s *TLSStream, first []byte, untrack func()) {
	pt.Counts().Accepted.Add(1)
	defer pt.Connections.Add(-1) // a connection that continues is counted again
	if !pt.Clustered {
		s.refuse(peer.ErrNoPeers)
		return
	}
	c := pt.NewDetached(peer.AcceptedConn(s.Conn, &s.records.Conn), first, s.RemoteAddr(), s.Identity, &pt.peers.Open)
	h, err := peer.ReadHello(c)
	if _, network := errors.AsType[net.Error](err); network || errors.Is(err, io.EOF) {
		_ = c.Close()
		return
	}
	switch {
	case err != nil:
	case h.Role == wire.RolePeer && h.Mechanism == peer.CertMechanism:
		untrack()
		err = pt.peers.GiveCert(s.Conn, &s.Identity, h.Credentials)
	case h.Role != wire.RolePeer || !s.Identity.Node:
		err = peer.ErrNotPeer
	case h.Mechanism != peer.SecretMechanism:
		err = &wire.Error{
			Code:    wire.CodeAuth,
			Message: fmt.Sprintf("nodes prove the cluster's secret by %s, not by %q", peer.SecretMechanism, h.Mechanism),
		}
	default:
		untrack()
		_ = c.SetDeadline(time.Time{})
		pt.peers.Accept(c, &h)
		return
	}
	if err != nil && err != peer.ErrNoKey { // ErrNoKey is an answer, not a refusal
		_ = pt.guard.Unknown(&s.Identity, err)
		pt.Log.Warn("a connection is refused that asked for the protocol of nodes", zap.String("name", s.Identity.Name),
			zap.Stringer("client", s.Identity.Remote), zap.Error(err))
	}
	if err != nil {
		s.refuse(pt.WireError(err))
	}
	_ = c.Close()
}
