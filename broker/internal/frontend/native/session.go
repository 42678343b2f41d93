package native

import (
	"fmt"
	"net"
	"net/netip"
	"runtime/debug"
	"strings"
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
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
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

// conversation is what the client has opened under a Corr, the correlation ID in a frame's header: for example a
// *producer, a *subscription, a *fetch or a *request.
type conversation interface {
	// end releases what the conversation holds. It runs on the loop. The session forgets the Corr itself.
	end()
}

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

// sniff finds out which protocol the client speaks. Connections that speak another one than Tidewire's leave the loop.
func (s *session) sniff(b []byte) (int, error) {
	switch sniff.Of(b) {
	case sniff.Undecided:
		return 0, wire.ErrShort
	case sniff.Wire:
		s.state = stateHello
		s.countedAsNative = true
		s.loop.count.Wire.Add(1)
		return len(wire.Magic), nil
	case sniff.HTTP1:
		s.handOver(s.server.port.HTTP1)
	case sniff.HTTP2:
		s.handOver(s.server.port.HTTP2)
	case sniff.Kafka:
		if s.server.port.ServesKafka(s.identity.Remote) {
			s.handOver(s.server.port.Kafka)
			break
		}
		s.loop.count.Foreign.Add(1)
		s.closeAfterOutput()
	default:
		s.rejectForeign(b)
	}
	return len(b), nil
}

// hello serves HELLO, the only frame before WELCOME.
func (s *session) hello(f wire.Frame) error {
	if f.Op != wire.OpHello {
		return &wire.Error{
			Code:    wire.CodeState,
			Message: fmt.Sprintf("%s came before HELLO: HELLO must be the first frame", f.Op),
		}
	}
	var h wire.Hello
	if err := h.Decode(f.Body); err != nil {
		return err
	}
	srv := s.server
	s.features = h.Features & wire.FeatureAbout // for an error that answers HELLO
	switch {
	case s.authenticating:
		return &wire.Error{Code: wire.CodeState, Message: "HELLO came twice: wait for WELCOME"}
	case f.Corr != 0:
		return &wire.Error{Code: wire.CodeState, Message: "HELLO must have Corr 0, which is the connection itself"}
	case h.MinVersion > wire.Version:
		return &wire.Error{
			Code:  wire.CodeUnsupported,
			Value: wire.Version,
			Message: fmt.Sprintf("the client speaks protocol versions %d to %d, this node speaks %d", h.MinVersion,
				h.MaxVersion, wire.Version),
		}
	case h.Cluster != [16]byte{} && h.Cluster != srv.Identity.Cluster:
		return &wire.Error{
			Code:    wire.CodeWrongCluster,
			Message: fmt.Sprintf("this is cluster %x, not %x", srv.Identity.Cluster, h.Cluster),
		}
	case h.Role == wire.RolePeer:
		return s.acceptPeer(&h)
	}
	return s.authenticate(h)
}

// welcome answers HELLO.
func (s *session) welcome(h *wire.Hello) (err error) {
	srv := s.server
	s.caller = srv.engine.As(s.identity)
	s.conversationRules = srv.guard.Rules()
	s.forNATS = s.gateway && strings.HasPrefix(h.Client, NATSClientName+" ")
	if !s.forNATS {
		s.meter = s.caller.Meter()
	}
	if !s.chargesReads {
		s.readMeter = s.meter
	}
	s.memory.For(s.identity.Name)
	if !s.gateway {
		s.uncountConnection, err = s.meter.Open(auth.Connections)
		if err != nil {
			return err
		}
	}
	s.frameLimit = int(h.FrameLimit)
	s.features = h.Features & servedFeatures
	s.conversations = make(map[uint32]conversation)
	w := wire.Welcome{
		Version:         wire.Version,
		Features:        s.features,
		Cluster:         srv.Identity.Cluster,
		Node:            srv.Identity.Node,
		FrameLimit:      wire.DefaultFrameLimit,
		BatchLimit:      wire.MaxBatch,
		InFlightBatches: wire.MaxInFlightBatches,
		InFlightBytes:   uint64(srv.Config().InFlightBytes),
		CreditLimit:     uint64(min(srv.Config().Credit, 1<<52) * int64(s.limitFactor())),
		Idle:            srv.Config().IdleTimeout,
		Server:          "tidewire/" + srv.Built,
	}
	s.advertised = advertisedLimits{inFlight: int64(w.InFlightBytes), credit: int64(w.CreditLimit), idle: w.Idle}
	s.out = w.AppendTo(s.output(), 0)
	s.sendRates(always)
	s.state = stateReady
	s.countedAsSession = true
	if !s.gateway {
		s.client = srv.Clients.Add(roster.Native, s.identity, h.Client, func() {
			s.loop.post(func() { s.runRecovering(func(s *session) { s.fatal(roster.Disconnected) }) })
		})
	}
	s.loop.count.Sessions.Add(1)
	s.log.Debug("client connected", zap.String("software", h.Client))
	switch {
	case srv.Draining.Load():
		s.goaway()
	case srv.Stalled.Load():
		s.sendAway(stallDrain, stallReason)
	case len(srv.peers.Monitor.Unfit()) > 0:
		s.sendHealth()
	}
	return nil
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
	unknownOp := !f.Op.Known() || (f.Op == wire.OpAnnounce && !s.knowsLarge())
	if unknownOp || (f.Version != 0 && !featuresAllow(s.features, f)) {
		s.refuseMisplaced(f.Corr, &wire.Error{
			Code:    wire.CodeUnsupported,
			Bits:    wire.ErrorEndsCorr,
			Message: fmt.Sprintf("%s with version %d is unknown in protocol version %d", f.Op, f.Version, wire.Version),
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
	case wire.OpMetadata, wire.OpCreate, wire.OpDelete, wire.OpOpen, wire.OpFetch, wire.OpSub, wire.OpConsume, wire.OpLag:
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

// endConversations ends what the client had open. That may be tens of thousands of conversations, so other connections
// have their turns in between. A node that is stopping waits for all of it, so then it is done in one turn.
func (s *session) endConversations() {
	defer s.recoverPanic()
	defer func() {
		if r := recover(); r != nil {
			s.loop.yield(s.endConversations) // after a panic in one conversation, a later turn ends the others
			panic(r)
		}
	}()
	for corr, c := range s.conversations {
		if s.loop.turnOver() && !s.server.Draining.Load() {
			s.loop.yield(s.endConversations)
			return
		}
		delete(s.conversations, corr)
		c.end()
	}
	s.updateMemory()
}

// addConversation registers c under corr, unless corr is in use or too many conversations are open.
func (s *session) addConversation(corr uint32, c conversation) error {
	if err := s.checkCorrFree(corr); err != nil {
		return err
	}
	if len(s.conversations) >= s.server.Config().MaxConversations {
		return &wire.Error{
			Code:  wire.CodeLimit,
			Bits:  wire.ErrorEndsCorr,
			Value: uint64(s.server.Config().MaxConversations),
			Message: fmt.Sprintf("this connection has %d conversations open, limit %d: end some", len(s.conversations),
				s.server.Config().MaxConversations),
		}
	}
	if state := &s.server.Memory.State; len(s.conversations) >= env.FreeConversations && !s.memory.HasRoom() {
		s.server.CountExhausted(state.Full())
		return &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable | wire.ErrorEndsCorr,
			RetryAfter: time.Second,
			Value:      uint64(state.Limit()),
			Message:    "this node has as many conversations open as its memory allows: end some, or try again later",
		}
	}
	s.conversations[corr] = c
	s.updateMemory()
	return nil
}

// checkCorrFree returns an error if no conversation can begin under corr.
func (s *session) checkCorrFree(corr uint32) error {
	if corr == 0 {
		return &wire.Error{Code: wire.CodeState, Message: "a request needs a Corr of its own, 1 or above"}
	}
	if _, taken := s.conversations[corr]; taken {
		return &wire.Error{
			Code:    wire.CodeState,
			Message: fmt.Sprintf("Corr %d is in use: its conversation has not ended", corr),
		}
	}
	return nil
}

// finish ends the conversation under corr, if there is one.
func (s *session) finish(corr uint32) {
	if c, ok := s.conversations[corr]; ok {
		delete(s.conversations, corr)
		c.end()
		s.updateMemory()
	}
}

// closeFrame serves CLOSE and UNSUBSCRIBE.
func (s *session) closeFrame(f wire.Frame) error {
	s.costly = true // a subscription may have many cursors
	if err := wire.DecodeEmpty(f); err != nil {
		return err
	}
	switch c := s.conversations[f.Corr].(type) {
	case *producer:
		if f.Op == wire.OpClose {
			c.close()
			return nil
		}
	case *subscription:
		if f.Op == wire.OpUnsub {
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(s.output(), wire.OpOK, f.Corr)
			return nil
		}
	case *consumption:
		if f.Op == wire.OpUnsub {
			c.leaving = true
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(s.output(), wire.OpOK, f.Corr)
			return nil
		}
	case *streamWatch:
		if f.Op == wire.OpUnsub {
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(s.output(), wire.OpOK, f.Corr)
			return nil
		}
	case *request:
		if f.Op == wire.OpUnsub && c.subscribe != nil { // the first OK answers SUBSCRIBE, the second UNSUBSCRIBE
			s.finish(f.Corr)
			s.out = wire.AppendEmpty(wire.AppendEmpty(s.output(), wire.OpOK, f.Corr), wire.OpOK, f.Corr)
			return nil
		}
	}
	s.refuseMisplaced(f.Corr, &wire.Error{
		Code:    wire.CodeState,
		Bits:    wire.ErrorEndsCorr,
		Message: fmt.Sprintf("%s on Corr %d: no such conversation is open there", f.Op, f.Corr),
	})
	return nil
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
