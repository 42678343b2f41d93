package inside

import (
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/peer"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// Loopback connects native clients that run inside a node, with the identity that a front end has authenticated:
//
//	to this node     a pair of sockets; one end goes to an event loop
//	to another node  a connection between nodes, whose claim names the identity; the other node connects it to a pair of its own
//
// After that, the native front end serves them like all other connections. It calls these clients gateways.
type Loopback struct {
	*env.Env
	peers *peer.Peers
	port  *port.Port
}

// NewLoopback returns the Loopback of a node.
func NewLoopback(nodeEnv *env.Env, ps *peer.Peers, pt *port.Port) *Loopback {
	lb := &Loopback{Env: nodeEnv, peers: ps, port: pt}
	ps.Offer(peer.ForClient, lb.relay)
	return lb
}

// DialAs returns a function that connects a native client with this identity to any node of the cluster.
func (lb *Loopback) DialAs(id auth.Identity, use Use) client.DialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) {
		if address == lb.Address {
			return lb.connectHere(id, use.chargesReads())
		}
		if !lb.Clustered {
			return nil, errors.New("this node is alone: it knows no node at " + address)
		}
		c := lb.peers.Claim(peer.ForClient)
		c.Client = &id
		c.ChargesReads = use.chargesReads()
		began := time.Now()
		conn, _, err := lb.peers.ReachAs(ctx, address, c)
		if secure, ok := conn.(tlsPeer); ok && time.Since(began) > slowHandshake {
			conn = smallRecords{secure}
		}
		return conn, err
	}
}

// slowHandshake is the duration of a TLS handshake above which a link counts as slow.
const slowHandshake = 500 * time.Millisecond

// tlsPeer is a connection to another node with TLS.
type tlsPeer interface {
	net.Conn
	OnArrival(func())
}

// smallRecords writes small TLS records, which cross a slow link within a second. The other node relays only complete
// records, so it would seem silent until a large record has arrived.
type smallRecords struct{ tlsPeer }

func (c smallRecords) Write(b []byte) (written int, err error) {
	for record := range slices.Chunk(b, 2<<10) {
		n, err := c.tlsPeer.Write(record)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// connectHere returns one end of a new connection to this node, for a client with this identity.
func (lb *Loopback) connectHere(id auth.Identity, chargesReads bool) (net.Conn, error) {
	if limit := lb.Config().MaxConnections; !lb.port.Admit(0) {
		return nil, &wire.Error{
			Code:       wire.CodeOverloaded,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Value:      uint64(limit),
			Message:    "too many connections: close some, or raise limits.max-connections",
		}
	}
	clientEnd, serverEnd, err := lb.Host.Pair()
	if err != nil {
		lb.Connections.Add(-1)
		return nil, err
	}
	entrant := port.Entrant{Gateway: true, Identity: id, ChargesReads: chargesReads}
	if err := lb.port.Native.Take(serverEnd, entrant); err != nil {
		_ = clientEnd.Close()
		return nil, err
	}
	return clientEnd, nil
}

// relay serves a gateway of another node. It copies bytes in both directions between that node and a local event loop.
func (lb *Loopback) relay(c net.Conn, theirs *peer.Claim) {
	if theirs.Client == nil {
		return
	}
	in, err := lb.connectHere(*theirs.Client, theirs.ChargesReads)
	if err != nil {
		we := *lb.WireError(err)
		we.Bits |= wire.ErrorEndsConnection
		_, _ = c.Write(we.AppendTo(nil, 0))
		return
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(in, c)
		_ = in.Close()
	}()
	_, _ = io.Copy(c, in)
	_ = c.Close() // also ends the other direction
	_ = in.Close()
	<-done
}

// NewPool returns a Pool whose clients connect through the Loopback.
func (lb *Loopback) NewPool(name string) *Pool {
	_, standard := lb.Config().Authorizer.(auth.AllowClients)
	return &Pool{
		State:   &lb.Memory.State,
		PerHost: !standard,
		Shared:  link.Shared{Dropped: lb.countDropped, RateLimit: lb.rateLimit},
		Connect: func(ctx context.Context, id auth.Identity, use Use) (*client.Client, error) {
			return Connect(ctx, lb.Address, name, lb.DialAs(id, use), lb.Memory)
		},
	}
}

func (lb *Loopback) rateLimit(stream uint64) uint64 {
	state := lb.Catalog.State()
	if st := state.Streams[stream]; st != nil {
		return state.RateLimit(st)
	}
	return 0
}

func (lb *Loopback) countDropped(stream uint64, records int, why string) {
	if lb.Failures.Add(diagnose.Failure{Kind: diagnose.PublishDropped, Stream: stream, Total: uint64(records)}) {
		lb.Log.Warn("the node drops unacknowledged records: " + why)
	}
}

// closeTimeout is how long a reader that has ended waits for its last answers.
const closeTimeout = 100 * time.Millisecond

// Connect makes a client for a Pool. The client's in-flight limit is the whole transit budget (at most 1 GiB), because
// its callers charge that budget for what they publish. Each caller uses a link.Publisher to limit how much of its data
// waits for stalled partitions.
func Connect(ctx context.Context, address, name string, dial client.DialFunc,
	budgets *memory.Memory) (*client.Client, error) {
	return client.Connect(ctx, address, client.WithDialer(dial), client.WithName(name),
		client.WithCloseTimeout(closeTimeout),
		client.WithLocalReads(), client.WithMaxInFlight(int(min(budgets.Transit.Limit(), 1<<30))))
}
