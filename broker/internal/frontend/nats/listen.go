package nats

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/failures"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Listen binds Config.NATSAddress, if there is one. A node for experiments goes on without it if the port is taken.
func (np *Port) Listen() error {
	address := np.Config().NATSAddress
	var l sys.Listener
	var err error
	if address != "" {
		l, err = np.Host.Listen(address)
	}
	switch {
	case err != nil && np.Config().Dev && errors.Is(err, syscall.EADDRINUSE):
		np.Log.Info("clients of NATS are not served, as the port is taken", zap.String("address", address))
	case err != nil:
		return fmt.Errorf("for clients of NATS: %w", err)
	}
	var external sys.Listener
	if address := np.Config().NATSExternalListener(); address != "" && l != nil {
		if external, err = np.Host.Listen(address); err != nil {
			_ = l.Close()
			return fmt.Errorf("for outside NATS clients: %w", err)
		}
	}
	np.listener, np.external = l, external
	s := New(natsNode{np}, natsName(np.Identity.Node), np.Log.Named("nats"))
	if l != nil && np.Clustered {
		s.KeepRoutes(np.Identity.Node)
	}
	np.server.Store(s)
	for _, l := range np.listeners() {
		np.done.Go(func() { np.run(l) })
	}
	return nil
}

// Addr returns where programs that speak the protocol of NATS are served, or nil.
func (np *Port) Addr() net.Addr {
	if np.listener == nil {
		return nil
	}
	return np.listener.Addr()
}

// monitorTime is how long the page /jsz waits for the leaders of streams. KEDA gives up after three seconds.
const monitorTime = 2 * time.Second

// Monitor returns a monitoring page of nats-server, such as /jsz, for a client, as JSON.
func (np *Port) Monitor(ctx context.Context, id auth.Identity, page *url.URL) ([]byte, error) {
	s := np.server.Load()
	if s == nil {
		return nil, errors.New("this node serves no NATS clients right now: it is starting, or nats.listen is not set")
	}
	ctx, cancel := context.WithTimeout(ctx, monitorTime)
	defer cancel()
	leader := ""
	if node := np.NodeOf(np.Catalog.Group().Leader()); node != 0 {
		leader = natsName(node)
	}
	return MonitorPage(ctx, s, id, page, leader)
}

// StreamsChanged tells the listener that the streams of this node have changed.
func (np *Port) StreamsChanged() {
	if s := np.server.Load(); s != nil {
		np.Requests.Go(s.StreamsChanged)
	}
}

func (np *Port) listeners() []sys.Listener {
	return slices.DeleteFunc([]sys.Listener{np.listener, np.external}, func(l sys.Listener) bool { return l == nil })
}

func (np *Port) run(l sys.Listener) {
	for {
		c, err := l.AcceptTCP()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil: // for example, out of files: new connections wait in the kernel's queue
			np.Log.Warn("a client of NATS cannot be accepted", zap.Error(err))
			np.Pause(port.AcceptPause)
			continue
		}
		np.port.Counts().Accepted.Add(1)
		admitted := sys.FilesFor(c) && np.port.Admit(0)
		if !admitted || !np.done.Go(func() { np.serve(c) }) {
			if admitted {
				np.Connections.Add(-1)
			}
			_ = c.SetWriteDeadline(time.Now().Add(time.Second))
			_, _ = c.Write([]byte("-ERR 'Maximum Connections Exceeded'\r\n"))
			_ = c.Close()
		}
	}
}

func (np *Port) serve(c sys.Conn) {
	defer np.Connections.Add(-1)
	if np.Certs == nil {
		np.server.Load().Serve(c, access.Anonymous(c.RemoteAddr()), nil)
		return
	}
	np.server.Load().Serve(c, access.Anonymous(c.RemoteAddr()), func() (net.Conn, auth.Identity, error) {
		_ = c.SetDeadline(time.Now().Add(np.Config().HandshakeTimeout))
		s, err := np.port.ShakeHands(c)
		if err != nil {
			return nil, auth.Identity{}, err
		}
		return s, s.Identity, c.SetDeadline(time.Time{})
	})
}

// Stop disconnects the clients after their last answers. It may be called again.
func (np *Port) Stop(ctx context.Context) {
	if s := np.server.Load(); s != nil {
		np.closeListeners()
		s.Close(ctx)
		np.done.End()
	}
}

// Disconnect closes the listeners and the connections of their clients, and tells them nothing. Stop must follow.
func (np *Port) Disconnect() {
	if s := np.server.Load(); s != nil {
		np.closeListeners()
		s.Disconnect()
	}
}

func (np *Port) closeListeners() {
	for _, l := range np.listeners() {
		_ = l.Close()
	}
}

// natsNode is the node as package nats sees it (Node).
type natsNode struct{ np *Port }

// Announced implements Node. A lone node announces nothing.
func (a natsNode) Announced() (cluster, inside, outside string) {
	np := a.np
	if !np.Clustered {
		return "", "", ""
	}
	if l := np.listener; l != nil {
		inside = natsAdvertised(np.Config().NATSAdvertise, l.Addr().(*net.TCPAddr), np.Address)
	}
	if np.external != nil {
		outside = np.Config().NATSExternalAdvertise
	}
	return "tidewire-" + np.Identity.ClusterHex[:8], inside, outside
}

// Outside reports whether a connection with this local address is that of an outside client.
func (a natsNode) Outside(local net.Addr) bool { return a.np.SideOf(local) == env.Outside }

// natsAdvertised returns the address at which clients reach a listener; empty if they shall not learn it. own is the address that other nodes use.
func natsAdvertised(setting string, bound *net.TCPAddr, own string) string {
	switch {
	case setting == env.NotAdvertised:
		return ""
	case setting != "":
		return setting
	case bound.IP.IsUnspecified():
		host, _, _ := net.SplitHostPort(own)
		return net.JoinHostPort(host, strconv.Itoa(bound.Port))
	}
	return bound.String()
}

// Limits implements Node.
func (a natsNode) Limits() Limits {
	c := a.np.Config()
	return Limits{Handshake: c.HandshakeTimeout, Idle: c.IdleTimeout, Frame: c.FrameTimeout, Slow: c.SlowConsumerTimeout, Settle: natsSettle}
}

// MaxPayload implements Node.
func (a natsNode) MaxPayload() int { return int(a.np.Config().NATSMaxPayload) }

// natsSettle is Limits.Settle. Clients wait at least five seconds for a PONG.
const natsSettle = 3 * time.Second

// Unsent implements Node.
func (a natsNode) Unsent(more int64) (most int64) {
	return a.np.Config().MostUnsent(a.np.Outbound.Add(more))
}

// Unserved implements Node.
func (a natsNode) Unserved(more int64) (fits bool) {
	return a.np.Inbound.Add(more) <= a.np.Config().InboundMemory
}

// Shared implements Node.
func (a natsNode) Shared() (*memory.Memory, *roster.Roster, *quota.Book, *failures.Book) {
	return a.np.Memory, &a.np.Clients, &a.np.Usage, &a.np.Failures
}

// Closed implements Node.
func (a natsNode) Closed(why Cause) {
	a.np.Closures[map[Cause]env.CloseReason{ClosedHandshake: env.ClosedHandshake, ClosedIdle: env.ClosedIdle,
		ClosedFrame: env.ClosedFrame, ClosedUnread: env.ClosedConsumer}[why]].Add(1)
}

// Secure implements Node.
func (a natsNode) Secure() bool { return a.np.Certs != nil }

// Identify implements Node. A certificate has said before who the client is, if it has one and no token.
func (a natsNode) Identify(ctx context.Context, id *auth.Identity, token string) error {
	if token == "" {
		return a.np.guard.Unknown(id, a.np.guard.Known(id))
	}
	return a.np.guard.Bearer(ctx, id, "Bearer "+token)
}

// Valid implements Node.
func (a natsNode) Valid(id *auth.Identity) (rules any, err error) {
	now := a.np.guard.Rules()
	if now == nil {
		return nil, nil
	}
	return now, a.np.guard.Unknown(id, a.np.guard.Valid(id, time.Now()))
}

// HeardVersion implements Node.
func (a natsNode) HeardVersion(version uint64) { a.np.guard.HeardVersion(version) }

// Version implements Node.
func (a natsNode) Version() uint64 { return a.np.guard.Version() }

// messagePatience is how long a message waits for newer ACLs. Unlike a record, it cannot be read again elsewhere. It
// outlasts an election, and ends before the other node gives the route up.
const messagePatience = 7 * time.Second

// CatchUp implements Node.
func (a natsNode) CatchUp() error {
	if !a.np.guard.Behind() {
		return nil
	}
	for began := time.Now(); ; {
		if err := a.np.guard.CatchUp(); err == nil || time.Since(began) > messagePatience || !a.np.Pause(100*time.Millisecond) {
			return err
		}
	}
}

// Rights implements Node.
func (a natsNode) Rights(id auth.Identity) Rights {
	if _, standard := a.np.Config().Authorizer.(auth.AllowClients); standard && a.np.Certs == nil {
		return nil
	}
	return a.np.engine.As(id).May
}

// Catalog implements Node.
func (a natsNode) Catalog() *catalog.State { return a.np.Catalog.State() }

// Publishers implements Node.
func (a natsNode) Publishers() *inside.Pool { return a.np.loopback.NewPool(native.NATSClientName) }

// WireError implements Node.
func (a natsNode) WireError(err error) *wire.Error { return a.np.WireError(err) }

// SetCutOff tells the clients of NATS that the node is cut off, or is not any more.
func (np *Port) SetCutOff(is bool) {
	if s := np.server.Load(); s != nil {
		s.SetCutOff(is)
	}
}

// ConsumerChanged tells the clients of NATS that an operator has moved or removed a consumer.
func (np *Port) ConsumerChanged(stream uint64, name string) {
	if s := np.server.Load(); s != nil {
		s.ConsumerChanged(stream, name)
	}
}

// PauseConsumer calls Server.PauseConsumer.
func (np *Port) PauseConsumer(stream, name string, until time.Time) error {
	if s := np.server.Load(); s != nil {
		return s.PauseConsumer(stream, name, until)
	}
	return &wire.Error{Code: wire.CodeUnsupported, Message: "it is a NATS consumer, and its leader serves no NATS clients"}
}
