package broker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/nats"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// natsPort listens for programs that speak the protocol of NATS. It needs a port of its own: there, the server speaks first.
type natsPort struct {
	node     *Node
	listener *net.TCPListener // nil: the node only serves clients of other nodes
	server   *nats.Server
	done     tasks
}

// listenNATS binds Config.NATSAddress, if there is one. A node for experiments goes on without it if the port is taken.
func (n *Node) listenNATS() error {
	address := n.config().NATSAddress
	var l *net.TCPListener
	var err error
	if address != "" {
		l, err = listenTCP(address)
	}
	switch {
	case err != nil && n.config().Dev && errors.Is(err, syscall.EADDRINUSE):
		n.log.Info("clients of NATS are not served, as the port is taken", zap.String("address", address))
	case err != nil:
		return fmt.Errorf("for clients of NATS: %w", err)
	}
	if l == nil && !n.clustered {
		return nil
	}
	n.nats = &natsPort{node: n, listener: l, server: nats.New(natsNode{n}, fmt.Sprintf("tidewire-%d", n.identity.Node), n.log.Named("nats"))}
	if l != nil && n.clustered {
		n.nats.server.KeepRoutes(n.identity.Node)
	}
	n.natsReady.Store(n.nats)
	if l != nil {
		n.nats.done.Go(n.nats.run)
	}
	return nil
}

// NATSAddr returns where programs that speak the protocol of NATS are served, or nil.
func (n *Node) NATSAddr() net.Addr {
	if n.nats == nil || n.nats.listener == nil {
		return nil
	}
	return n.nats.listener.Addr()
}

// tellNATS tells the listener that the streams of this node have changed.
func (n *Node) tellNATS() {
	if p := n.natsReady.Load(); p != nil {
		n.requests.Go(p.server.StreamsChanged)
	}
}

func (p *natsPort) run() {
	n := p.node
	for {
		c, err := p.listener.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // for example, out of files: new connections wait in the kernel's queue
			n.log.Warn("a client of NATS cannot be accepted", zap.Error(err))
			n.pause(acceptPause)
			continue
		}
		n.counts().Accepted.Add(1)
		limit := int64(n.config().MaxConnections)
		if n.connections.Add(1) > limit || !filesFor(c) || !p.done.Go(func() { p.serve(c) }) {
			n.connections.Add(-1)
			_ = c.SetWriteDeadline(time.Now().Add(time.Second))
			_, _ = c.Write([]byte("-ERR 'Maximum Connections Exceeded'\r\n"))
			_ = c.Close()
		}
	}
}

func (p *natsPort) serve(c *net.TCPConn) {
	n := p.node
	defer n.connections.Add(-1)
	if n.certs == nil {
		p.server.Serve(c, anonymous(c.RemoteAddr()), nil)
		return
	}
	p.server.Serve(c, anonymous(c.RemoteAddr()), func() (net.Conn, auth.Identity, error) {
		_ = c.SetDeadline(time.Now().Add(n.config().HandshakeTimeout))
		s, err := n.shakeHands(c)
		if err != nil {
			return nil, auth.Identity{}, err
		}
		return s, s.identity, c.SetDeadline(time.Time{})
	})
}

// stopNATS ends what listenNATS began. Only the first call does.
func (n *Node) stopNATS(ctx context.Context) {
	if n.nats != nil {
		n.nats.stop(ctx)
	}
}

// stop disconnects the clients after their last answers.
func (p *natsPort) stop(ctx context.Context) {
	if p.listener != nil {
		_ = p.listener.Close()
	}
	p.server.Close(ctx)
	p.done.end()
}

// natsNode is the node as package nats sees it (nats.Node).
type natsNode struct{ n *Node }

// Limits implements nats.Node.
func (a natsNode) Limits() nats.Limits {
	c := a.n.config()
	return nats.Limits{Handshake: c.HandshakeTimeout, Idle: c.IdleTimeout, Frame: c.FrameTimeout, Slow: c.SlowConsumerTimeout, Settle: natsSettle}
}

// natsSettle is nats.Limits.Settle. Clients wait at least five seconds for a PONG.
const natsSettle = 3 * time.Second

// Unsent implements nats.Node.
func (a natsNode) Unsent(more int64) (most int64) {
	return a.n.config().mostUnsent(a.n.outbound.Add(more))
}

// Unserved implements nats.Node.
func (a natsNode) Unserved(more int64) (fits bool) {
	return a.n.inbound.Add(more) <= a.n.config().InboundMemory
}

// Memory implements quota.Node.
func (a natsNode) Memory() *quota.Memory { return a.n.memory }

// Closed implements nats.Node.
func (a natsNode) Closed(why nats.Cause) {
	a.n.closures[map[nats.Cause]closeReason{nats.ClosedHandshake: closedHandshake, nats.ClosedIdle: closedIdle,
		nats.ClosedFrame: closedFrame, nats.ClosedUnread: closedConsumer}[why]].Add(1)
}

// Secure implements nats.Node.
func (a natsNode) Secure() bool { return a.n.certs != nil }

// Identify implements nats.Node. A certificate has said before who the client is, if it has one and no token.
func (a natsNode) Identify(ctx context.Context, id *auth.Identity, token string) error {
	if token == "" {
		return identified(id)
	}
	return a.n.bearer(ctx, id, "Bearer "+token)
}

// Valid implements nats.Node.
func (a natsNode) Valid(id *auth.Identity) (rules any, err error) {
	now := a.n.rules()
	if now == nil {
		return nil, nil
	}
	return now, now.valid(id, time.Now())
}

// Rights implements nats.Node.
func (a natsNode) Rights(id auth.Identity) nats.Rights {
	if _, standard := a.n.config().Authorizer.(auth.AllowClients); standard && a.n.certs == nil {
		return nil
	}
	known := new(answers)
	return func(action auth.Action, resource string, subjects ...string) error {
		return a.n.authorize(known, &id, action, resource, subjects...)
	}
}

// Catalog implements nats.Node.
func (a natsNode) Catalog() *cluster.State { return a.n.catalog.State() }

// CreateStream implements nats.Node.
func (a natsNode) CreateStream(ctx context.Context, spec cluster.StreamSpec) (*cluster.Stream, error) {
	return a.n.createStream(ctx, spec)
}

// UpdateStream implements nats.Node.
func (a natsNode) UpdateStream(ctx context.Context, name string, update cluster.StreamUpdate) (*cluster.Stream, error) {
	return (&streamChanges{a.n}).UpdateStream(ctx, name, update, false)
}

// DeleteStream implements nats.Node.
func (a natsNode) DeleteStream(ctx context.Context, name string) error {
	_, err := a.n.catalog.DeleteStream(ctx, name)
	return err
}

// Connect implements nats.Node.
func (a natsNode) Connect(ctx context.Context, id auth.Identity) (*client.Client, error) {
	return client.Connect(ctx, a.n.address, client.WithDialer(a.n.dialAs(id)), client.WithName(natsClientName))
}

// natsClientName is the name of the native clients that publish for clients of NATS.
const natsClientName = "NATS"

// WireError implements nats.Node.
func (a natsNode) WireError(err error) *wire.Error { return a.n.wireError(err) }

// natsCutOff tells the clients of NATS that the node is cut off, or is not any more.
func (n *Node) natsCutOff(is bool) {
	if p := n.natsReady.Load(); p != nil {
		p.server.SetCutOff(is)
	}
}

// natsConsumerChanged tells the clients of NATS that an operator has moved or removed a consumer.
func (n *Node) natsConsumerChanged(stream uint64, name string) {
	if p := n.natsReady.Load(); p != nil {
		p.server.ConsumerChanged(stream, name)
	}
}
