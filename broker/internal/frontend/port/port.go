package port

import (
	"crypto/tls"
	"fmt"
	"net"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
)

// Port listens on the addresses of a node.
type Port struct {
	*env.Env
	guard *access.Guard
	peers *peer.Peers
	idle  idleConns

	HTTP1      *Handoff   // connections from the client port, or from the admin port
	HTTP2      *Handoff   // connections from the client port, or from the admin port
	Kafka      *Handoff   // connections from the client port
	AdminPort  *AdminPort // nil: HTTP and gRPC come to the client port
	Native     Native
	accepting  *acceptor
	bootstrap  *acceptor // of Config.KafkaAddress; nil if there is none
	external   *acceptor // for outside clients; nil if there is none
	Handshakes Handshakes
}

// New returns the Port of a node. It starts nothing.
func New(nodeEnv *env.Env, gd *access.Guard, ps *peer.Peers) *Port {
	pt := &Port{Env: nodeEnv, guard: gd, peers: ps}
	pt.Handshakes.port = pt
	pt.HTTP1 = newHandoff(pt.AdminAddr)
	pt.HTTP2 = newHandoff(pt.AdminAddr)
	pt.Kafka = newHandoff(pt.KafkaAddr)
	pt.Kafka.resets = true
	return pt
}

// Native serves the connections that speak Tidewire's protocol, and those without TLS whose protocol is not known yet.
type Native interface {
	// Take takes over a connection that is counted in the node, also if it returns an error.
	Take(c net.Conn, e Entrant) error
}

// Entrant is what the node knows of a connection when the native front end takes it.
type Entrant struct {
	TLS          *tls.Conn     // nil without TLS
	Below        *TLSRecords   // the connection below TLS, which carries its records
	First        []byte        // what was read after the TLS handshake
	Identity     auth.Identity // what the client's certificate says, if it has one
	Gateway      bool          // the client is a gateway inside a node, which supplies Identity
	ChargesReads bool          // the gateway charges the read quotas for what it passes on, and counts its subscriptions
}

// Listen binds Config.Address and the other addresses that are set. Connections wait in the kernel's queue until Accept.
func (pt *Port) Listen() error {
	if err := pt.listenAdmin(); err != nil {
		return err
	}
	l, err := pt.Host.Listen(pt.Config().Address)
	if err != nil {
		return err
	}
	pt.accepting = newAcceptor(pt, l)
	pt.Bound = l.Addr()
	pt.Address = l.Addr().String()
	if pt.Clustered || pt.Config().Advertise != "" {
		pt.Address = pt.peers.Advertised()
	}
	if err := pt.listenExternal(); err != nil {
		return err
	}
	return pt.listenKafka()
}

// Accept begins to give connections to the native front end, and to the listeners for HTTP and gRPC.
func (pt *Port) Accept() {
	for _, a := range []*acceptor{pt.accepting, pt.bootstrap, pt.external} {
		if a != nil {
			a.done.Go(a.run)
		}
	}
	if pt.AdminPort != nil {
		pt.AdminPort.done.Go(pt.AdminPort.run)
	}
}

// Counts returns the counters for connections that are on no event loop. They are few, so they share those of loop 0.
func (pt *Port) Counts() *telemetry.Loop { return pt.Metrics.Loop(0) }

// TryAddress returns an error if the node cannot listen on its addresses. The node calls it first at its start, because a
// node that cannot listen must leave its data alone. TryAddress closes the listeners again, so that clients are refused
// while the node recovers, instead of waiting.
func (pt *Port) TryAddress() error {
	for _, address := range []string{pt.Config().Address, pt.Config().AdminAddress, pt.Config().ExternalListener()} {
		if address == "" {
			continue
		}
		l, err := pt.Host.Listen(address)
		if err != nil {
			return err
		}
		if err := l.Close(); err != nil {
			return err
		}
	}
	return nil
}

// Unlisten closes the client port. After that no connection is on its way from there to the native front end.
func (pt *Port) Unlisten() {
	for _, a := range []*acceptor{pt.external, pt.bootstrap, pt.accepting} {
		if a != nil {
			_ = a.listener.Close()
			a.done.Wait()
		}
	}
	pt.Handshakes.stop()
}

// listenExternal binds the listener for outside clients, which serves what the client port does.
func (pt *Port) listenExternal() error {
	cfg := pt.Config()
	if cfg.ExternalListener() == "" {
		return nil
	}
	l, err := pt.Host.Listen(cfg.ExternalListener())
	if err != nil {
		return fmt.Errorf("for outside clients: %w", err)
	}
	pt.external = newAcceptor(pt, l)
	pt.Log.Info("the node listens for outside clients", zap.Stringer("address", l.Addr()),
		zap.String("advertised", cfg.ExternalAdvertise))

	host, _, _ := net.SplitHostPort(cfg.ExternalAdvertise)
	// A node that makes its own certificate adds the host itself.
	if pt.Certs != nil && !cfg.UsesOwnCerts() && pt.Certs.Leaf().VerifyHostname(host) != nil {
		pt.Log.Warn("the node's certificate lacks the host of advertise-external, so clients that verify names refuse it: "+
			"make one with `tidewire cert node --host`", zap.String("host", host))
	}
	return nil
}
