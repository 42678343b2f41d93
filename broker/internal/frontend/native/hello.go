package native

import (
	"fmt"
	"strings"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/peer/sniff"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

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
	case h.MinVersion > wire.VersionSources:
		return &wire.Error{
			Code:  wire.CodeUnsupported,
			Value: wire.VersionSources,
			Message: fmt.Sprintf("the client speaks protocol versions %d to %d, this node speaks %d to %d", h.MinVersion,
				h.MaxVersion, wire.Version, wire.VersionSources),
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
	s.version = min(h.MaxVersion, wire.VersionSources)
	s.features = h.Features & servedFeatures
	s.conversations = make(map[uint32]conversation)
	w := wire.Welcome{
		Version:         s.version,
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
