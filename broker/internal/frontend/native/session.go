package native

import (
	"fmt"
	"net"
	"net/netip"
	"runtime/debug"
	"time"

	"github.com/panjf2000/gnet/v2"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/native/internal/looptls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// state is the state of a connection. docs/protocol.md specifies the states up to stateDraining. A session only moves to
// later states.
type state uint8

const (
	stateSniff    state = iota // the first bytes, which tell the protocol, have not arrived
	stateHello                 // the magic was there; HELLO must come
	stateReady                 // WELCOME was sent
	stateDraining              // GOAWAY was sent: no new requests
	stateClosing               // an error ends the connection: the node serves nothing more, and sends only its output
	stateShut                  // the output is sent and the node's direction has ended: the client has to close
	stateClosed
)

// session is one client connection. Only its loop touches it.
type session struct {
	server                 *Server
	loop                   *Loop
	conn                   gnet.Conn
	tlsConn                *looptls.Conn // the same as conn; nil without TLS
	log                    *zap.Logger
	state                  state
	since                  time.Time // when the client connected
	lastHeard              time.Time // when the client last sent something
	connectedWhileStopping bool      // so the node's shutdown does not wait for it

	identity          auth.Identity  // does not change after WELCOME
	renewedIdentity   auth.Identity  // identity, but with the expiry of the client's newest JWT
	gateway           bool           // the client is a gateway in a node
	side              env.Side       // whether the client gets the nodes' inside or outside addresses; a gateway is inside
	forNATS           bool           // it is the gateway for clients of NATS
	authenticating    bool           // another goroutine is checking the client's token
	caller            *engine.Caller // makes requests to the engine with this client's permissions; nil before WELCOME
	client            *roster.Client // in the list of clients; nil before WELCOME, and for a gateway
	conversationRules *access.Rules  // the ACLs by which open conversations were last checked
	identityRules     *access.Rules  // the ACLs by which the identity was last checked
	frameLimit        int            // the largest frame Length that the client accepts
	version           uint8          // of the protocol
	features          wire.Features  // those that both sides have
	advertised        advertisedLimits
	countedAsNative   bool // it is counted in the gauge of native connections
	countedAsSession  bool // it is counted in the gauge of sessions

	conversations    map[uint32]conversation
	requests         int             // conversations that are requests
	memory           *memory.Account // is charged for the conversations
	buildingTopology bool            // a long TOPOLOGY is being made for this client

	lastProducer *producer // the producer of the last PUBLISH, found without the map
	lastCorr     uint32
	pendingAcks  []*producer // the producers that have an ACK to write
	inFlight     int64       // bytes of batches that are not answered

	inbound
	uploads
	outbound
	reading
	metering
	progress progress
}

func newSession(l *Loop, c gnet.Conn) *session {
	now := time.Now()
	s := &session{
		server:                 l.server,
		loop:                   l,
		conn:                   c,
		connectedWhileStopping: l.server.Draining.Load(),
		since:                  now,
		lastHeard:              now,
		frameLimit:             wire.DefaultFrameLimit,
	}
	s.need = 1
	s.memory = l.server.Memory.State.Open()
	if tcp, ok := c.RemoteAddr().(*net.TCPAddr); ok { // nil after the connection closes, so it is stored here
		s.identity.Remote = netip.AddrPortFrom(tcp.AddrPort().Addr().Unmap(), tcp.AddrPort().Port())
	}
	s.identity.Method = "none"
	s.log = l.server.Log.WithLazy(zap.Stringer("client", s.identity.Remote))
	l.sessions[s] = struct{}{}
	l.sweepLater()
	return s
}

// limitFactor returns the factor for the connection's limits of requests, cursors and credit: a gateway serves many
// clients.
func (s *session) limitFactor() int {
	if s.gateway {
		return GatewayReaders
	}
	return 1
}

// knowsReplicas reports whether the client can read partitions from other nodes if this node has no replica of them.
func (s *session) knowsReplicas() bool { return s.features&wire.FeatureReplicas != 0 }

// frame serves one frame after WELCOME. If it returns an error, the error ends the connection.
func (s *session) frame(f wire.Frame) error {
	if !s.mayGet(f) {
		s.refuseMisplaced(f.Corr, &wire.Error{
			Code:    wire.CodeUnsupported,
			Bits:    wire.ErrorEndsCorr,
			Message: fmt.Sprintf("%s with version %d is unknown in protocol version %d", f.Op, f.Version, s.version),
		})
		return nil
	}
	consumerOp := f.Op == wire.OpConsume || f.Op == wire.OpLag || f.Op == wire.OpConsumed || f.Op == wire.OpOwner
	if consumerOp && !s.knowsConsumers() {
		s.refuseMisplaced(f.Corr, errNoConsumers)
		return nil
	}
	if f.Flags != 0 {
		return &wire.Error{
			Code:    wire.CodeMalformed,
			Message: fmt.Sprintf("%s has flags %#x: a client sets none", f.Op, uint8(f.Flags)),
		}
	}
	switch f.Op { // first the frames of the connection itself and of open conversations
	case wire.OpPublish:
		return s.publish(f)
	case wire.OpAnnounce:
		return s.announce(f)
	case wire.OpCredit:
		return s.creditFrame(f)
	case wire.OpPing:
		s.costly = true // a client may send thousands at once
		var p wire.Ping
		if err := p.Decode(f.Body); err != nil {
			return err
		}
		s.out = p.AppendTo(s.output(), wire.OpPong, f.Corr)
		s.sendRates(ifChanged)
		return nil
	case wire.OpPong:
		return s.pong(f)
	case wire.OpClose, wire.OpUnsub:
		return s.closeFrame(f)
	case wire.OpMetadata, wire.OpCreate, wire.OpDelete, wire.OpOpen, wire.OpFetch, wire.OpSub, wire.OpConsume, wire.OpLag,
		wire.OpImport:
		return s.request(f)
	case wire.OpConsumed:
		return s.consumed(f)
	case wire.OpPaused:
		return s.pausedFrame(f)
	case wire.OpPoll:
		return s.poll(f)
	case wire.OpOwner:
		return s.ownership(f)
	case wire.OpAuth:
		if s.features&wire.FeatureRenew != 0 {
			return s.renew(f)
		}
	}
	return &wire.Error{Code: wire.CodeState, Message: fmt.Sprintf("a client must not send %s", f.Op)}
}

// wireError returns the error that this client gets, and counts it. Call it once for an error, before encoding it.
func (s *session) wireError(err error) *wire.Error {
	we := s.server.WireErrorFor(s.side, err)
	s.countRefusal(we.Code.String(), we.Message, we.About)
	return we
}

func (s *session) countRefusal(reason, message string, about wire.About) {
	if !s.gateway {
		s.server.Failures.Add(failures.Refusal(roster.Native, &s.identity, s.client.Name(), reason, message, about))
	}
}

// refuse answers with an error.
func (s *session) refuse(corr uint32, err error) {
	we := s.wireError(err)
	s.loop.count.RefusedRequests.Add(we.Code, 1)
	s.out = we.AppendFor(s.output(), corr, s.features)
}

// refuseMisplaced answers a frame that does not fit what is open under its Corr. The error ends the Corr, and the
// session ends what is open there. The client may then use the number again.
func (s *session) refuseMisplaced(corr uint32, err error) {
	s.costly = true
	s.finish(corr)
	s.refuse(corr, err)
}

// fatal answers with an error that ends the connection.
func (s *session) fatal(err error) {
	if s.state >= stateClosing {
		return
	}
	// A client that has sent nothing may speak Kafka, and could not read an error frame.
	if s.state == stateSniff && s.conn.InboundBuffered() == 0 && s.server.port.MayBeKafka(nil) {
		s.closeAfterOutput()
		return
	}
	we := *s.wireError(err)
	we.Bits |= wire.ErrorEndsConnection
	s.loop.count.Refused.Add(we.Code, 1)
	s.log.Info("connection refused", zap.Stringer("code", we.Code), zap.String("reason", we.Message))
	s.flushAcks()
	s.out = we.AppendFor(s.output(), 0, s.features)
	s.closeAfterOutput()
}

// goaway tells the client that the node stops.
func (s *session) goaway() {
	s.sendAway(s.server.Config().DrainTimeout,
		"the node is stopping: it answers what is in flight; connect to another node, or again later")
}

// sendAway tells the client to connect elsewhere, and how long it has. Fetches that wait for records are
// answered without any.
func (s *session) sendAway(within time.Duration, why string) {
	for _, conv := range s.conversations {
		if f, ok := conv.(*fetch); ok {
			f.timeout()
		}
	}
	g := wire.Goaway{Code: wire.CodeShutdown, Drain: within, Message: why}
	s.out = g.AppendTo(s.output(), 0)
	s.state = stateDraining
}

// closed releases everything after gnet has closed the connection.
func (s *session) closed(err error) {
	if s.state == stateSniff && s.server.Ctx.Err() != nil && s.server.port.MayBeKafka(nil) {
		_ = s.conn.SetLinger(0) // see port.Detached.ResetOnClose
	}
	s.state = stateClosed
	s.out = nil
	s.queue.clear()
	delete(s.loop.sessions, s)
	s.uncount()
	s.client.Remove()
	if s.uncountConnection != nil {
		s.uncountConnection()
	}
	s.setOutboundCharge(0)
	s.server.Inbound.Add(-s.inboundCharge)
	s.leaveReserve()
	s.endConversations()
	if err != nil {
		s.server.Failures.ClientEnded(&s.identity, s.since, err)
		s.log.Debug("client disconnected", zap.Error(err))
	}
}

// uncount takes the session out of the gauges.
func (s *session) uncount() {
	if s.countedAsNative {
		s.loop.count.Wire.Add(-1)
	}
	if s.countedAsSession {
		s.loop.count.Sessions.Add(-1)
	}
}

// runRecovering calls do. A panic in it ends this session, and no other.
func (s *session) runRecovering(do func(*session)) {
	defer s.recoverPanic()
	do(s)
}

// recoverPanic recovers from a panic in serving this connection, so that the process and its other connections
// continue. It does not recover from a panic in a part that the loops share: see loop.inSharedCode.
func (s *session) recoverPanic() {
	r := recover()
	if r == nil {
		return
	}
	if s.loop.inSharedCode {
		panic(r) // the others would continue with half-changed data
	}
	s.loop.count.Panics.Add(1)
	if s.state == stateClosed {
		s.log.Error("panic while serving a connection that has closed", zap.Any("panic", r),
			zap.ByteString("stack", debug.Stack()))
	} else {
		s.log.Error("panic while serving a connection: the connection is closed", zap.Any("panic", r),
			zap.ByteString("stack", debug.Stack()))
		s.fatal(&wire.Error{Code: wire.CodeInternal, Message: "the node failed on this connection; its log says more"})
	}
}

// updateMemory charges the session's account for what the client has open now.
func (s *session) updateMemory() {
	bytes := int64(len(s.conversations)*env.ConversationCost +
		s.cursors*env.CursorCost +
		s.remembered*env.RememberedCost +
		s.requests*env.RequestCost)
	s.memory.Set(bytes)
}

// advertisedLimits is what WELCOME told a client about its limits. The client relies on them, so a reload of the
// configuration can raise them for this session, but not lower them.
type advertisedLimits struct {
	inFlight, credit int64 // bytes
	idle             time.Duration
}

func (s *session) inFlightLimit() int64 {
	return max(s.advertised.inFlight, s.server.Config().InFlightBytes)
}

func (s *session) creditLimit() int64 { return max(s.advertised.credit, s.server.Config().Credit) }

func (s *session) idleTimeout() time.Duration {
	return max(s.advertised.idle, s.server.Config().IdleTimeout)
}
