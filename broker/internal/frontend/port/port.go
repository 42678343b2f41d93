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
	Below        *TLSRecords   // carries the records of tls
	First        []byte        // what was read after the TLS handshake
	Identity     auth.Identity // what the client's certificate says, if it has one
	Gateway      bool          // the client is a gateway in a node, which says who it is: identity
	ChargesReads bool          // the gateway charges the read quotas for what it passes on, and counts its subscriptions
}

// Listen binds Config.Address, and the other listeners that are set. Connections wait in the kernel's queue until accept is called.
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

// Counts has the metrics of connections that no loop has. They are so few that those of any loop will do.
func (pt *Port) Counts() *telemetry.Loop { return pt.Metrics.Loop(0) }

// TryAddress reports whether the node can listen on its addresses. Start calls it first: a node that cannot listen must leave its data
// alone. The node does not go on listening, so that clients are refused while it recovers, and do not wait.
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
	pt.Log.Info("the node listens for outside clients", zap.Stringer("address", l.Addr()), zap.String("advertised", cfg.ExternalAdvertise))

	host, _, _ := net.SplitHostPort(cfg.ExternalAdvertise)
	if pt.Certs != nil && !cfg.UsesOwnCerts() && pt.Certs.Leaf().VerifyHostname(host) != nil { // the node extends its own
		pt.Log.Warn("the node's certificate lacks the host of advertise-external, so clients that verify names refuse it: "+
			"make one with `tidewire cert node --host`", zap.String("host", host))
	}
	return nil
}
