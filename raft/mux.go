package raft

import (
	"context"
	"io"
	"net"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// MuxConfig configures a Mux. A zero field means its default.
type MuxConfig struct {
	// Self is the id of this node. Required.
	Self ServerID
	// Dial connects to another node. Both nodes must have authenticated each other on the connection.
	// From its first byte on, it then carries RAFT, PING and PONG frames. A *net.TCPConn is best,
	// because it can send an append with one system call. Dial must return when ctx ends. Required.
	//
	// A connection that holds bytes back, as TLS does, should have the method OnArrival(func()), also for Serve. Its Read
	// then calls that function whenever bytes arrive.
	Dial func(ctx context.Context, to ServerID) (net.Conn, error)
	// Group returns a group of this node, or nil if the group is not open. Required.
	Group func(id uint64) *Group
	// Ask answers the requests that other nodes send with Mux.Ask. It may keep
	// request. ctx ends with the connection. Default: all requests are refused.
	Ask func(ctx context.Context, from ServerID, kind uint8, request []byte) ([]byte, error)
	// Link is called for each change of a link. The calls for one link come
	// in order and from one goroutine. It must not block. Default: none.
	Link func(Link)
	// Logger logs when connections are made and lost. Default: none.
	Logger *zap.Logger
	// Beat gets what other nodes send with Mux.SendBeat, in order. It must not block. Default: none.
	Beat func(from ServerID, beat []byte)
	// Version returns the version of some state of this node. HeardVersion of another node gets it before that node sees any
	// later request or answer. Neither may block. Set both or none.
	Version      func() uint64
	HeardVersion func(uint64)
}

// Mux sends the requests of all groups of this node to other nodes, and serves the requests of those nodes. Each pair
// of nodes has one link in each direction. A Mux is safe for concurrent use.
type Mux struct{ inner *mux.Mux }

// NewMux returns a Mux without connections.
func NewMux(cfg MuxConfig) *Mux {
	group := func(id uint64) rpc.Replica {
		if g := cfg.Group(id); g != nil {
			return servedGroup{g}
		}
		return nil
	}
	return &Mux{mux.New(mux.Config{Self: cfg.Self, Dial: cfg.Dial, Group: group, Ask: cfg.Ask, Beat: cfg.Beat, Link: cfg.Link, Logger: cfg.Logger,
		Version: cfg.Version, HeardVersion: cfg.HeardVersion})}
}

// servedGroup keeps BeginRest out of the methods of Group.
type servedGroup struct{ *Group }

func (g servedGroup) BeginRest(conn context.Context, req *rpc.RestRequest, ended func()) bool {
	return g.beginRest(conn, req, ended)
}

// Connect keeps a connection to a server until Forget is called. If the connection is lost, the Mux dials again. If there is no connection
// at the moment, Connect makes the Mux dial at once, because the caller may know that the server is back.
func (m *Mux) Connect(to ServerID) { m.inner.Connect(to) }

// Forget ends the connection to a server and fails the calls in progress. It does not call Link.
func (m *Mux) Forget(to ServerID) { m.inner.Forget(to) }

// Links returns the state of all links, ordered by server.
func (m *Mux) Links() []Link { return m.inner.Links() }

// RoundTrips calls visit for each link that has measured its round trip.
func (m *Mux) RoundTrips(visit func(to ServerID, least, mean time.Duration)) {
	m.inner.RoundTrips(visit)
}

// SendBeat sends a few bytes to MuxConfig.Beat of another node, if there is a connection. It does not block.
func (m *Mux) SendBeat(to ServerID, beat []byte) { m.inner.SendBeat(to, beat) }

// Silence returns for how long a connected node has given no sign of life, and its mean round trip.
func (m *Mux) Silence(of ServerID) (silence, roundTrip time.Duration) { return m.inner.Silence(of) }

// Serve answers the requests of the node at the other end of conn, until the connection ends or the Mux is closed. Then it closes conn and
// returns. Groups may still be working on requests; Close waits for them.
func (m *Mux) Serve(conn net.Conn, from ServerID) { m.inner.Serve(conn, from) }

// Close ends all connections and fails all calls. It waits for everything that the
// Mux has started, and until the groups and Ask have finished their current requests.
func (m *Mux) Close() { m.inner.Close() }

// Ask sends a request to the Ask function of another node. The caller
// defines kind and the bytes of the request. The errors are those of Call.
func (m *Mux) Ask(ctx context.Context, to ServerID, kind uint8, request []byte) ([]byte, error) {
	return m.inner.Ask(ctx, to, kind, request)
}

// Call is CallContext without a limit of time. It returns at the latest when the Mux is closed.
func (m *Mux) Call(group uint64, to ServerID, request, response any, body io.Reader) error {
	return m.inner.Call(group, to, request, response, body)
}

// CallContext sends a request of a group to another node and waits for the answer until ctx ends; see Peers.
//
// Without a connection, it fails at once with ErrNoPeer. Only appends and snapshots wait for a connection: if they failed at once, raft
// would pause for up to 10 s after several failures, and a follower that has returned would lag behind meanwhile.
// An InstallRecordsRequest does not wait, because its Since would be out of date. The transport repeats it.
//
// If the connection is lost before the answer arrives, the error is ErrUnknownOutcome. Errors of the other node can be matched with
// errors.Is if they are ErrNotLeader, ErrUnknownOutcome, ErrClosed, ErrRefused or ErrNoPeer.
func (m *Mux) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	return m.inner.CallContext(ctx, group, to, request, response, body)
}

// Pipeline fails with hraft.ErrPipelineReplicationNotSupported.
func (m *Mux) Pipeline(uint64, ServerID) (hraft.AppendPipeline, error) {
	return nil, hraft.ErrPipelineReplicationNotSupported
}

// SplitGroup separates the argument of MuxConfig.Group into the group and the generation of the sender.
func SplitGroup(id uint64) (group uint64, generation uint16) { return rpc.SplitGroup(id) }

// Generation returns the Peers for groups of a generation. Those of generation 0 are the Mux itself.
func (m *Mux) Generation(generation uint16) Peers {
	if generation == 0 {
		return m
	}
	return generationPeers{m, m.inner.TransportOf(generation)}
}

func (m *Mux) transport() rpc.Transport { return m.inner.TransportOf(0) }

type generationPeers struct {
	mux *Mux
	via rpc.Transport
}

var _, _ ContextPeers = (*Mux)(nil), generationPeers{}

func (p generationPeers) transport() rpc.Transport { return p.via }

func (p generationPeers) Call(group uint64, to ServerID, request, response any, body io.Reader) error {
	return p.mux.Call(p.via.WireID(group), to, request, response, body)
}

func (p generationPeers) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	return p.via.CallContext(ctx, group, to, request, response, body)
}

func (p generationPeers) Pipeline(group uint64, to ServerID) (hraft.AppendPipeline, error) {
	return p.mux.Pipeline(group, to)
}
