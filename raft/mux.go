package raft

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"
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
}

// Link describes the connection on which this node sends requests to another node.
type Link struct {
	To      ServerID
	Up      bool
	Refused bool      // the other host refused the last attempt to connect, so no process listens there
	Heard   time.Time // when the last bytes arrived; zero if none ever did
}

// Mux sends the requests of all groups of this node to other nodes, and serves the requests of those nodes. Each pair of nodes has one
// link in each direction (mux_data.go). mux_codec.go defines the messages. A Mux is safe for concurrent use.
type Mux struct {
	cfg    MuxConfig
	began  time.Time
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	all    sync.WaitGroup // goroutines of links and calls of Serve
	peers  sync.Map       // *peerActivity by ServerID

	mu     sync.Mutex // guards the fields below
	closed bool
	links  map[ServerID]*link
}

// NewMux returns a Mux without connections.
func NewMux(cfg MuxConfig) *Mux {
	if cfg.Ask == nil {
		cfg.Ask = func(_ context.Context, _ ServerID, kind uint8, _ []byte) ([]byte, error) {
			return nil, fmt.Errorf("%w: kind %d", ErrRefused, kind)
		}
	}
	if cfg.Link == nil {
		cfg.Link = func(Link) {}
	}
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	m := &Mux{cfg: cfg, began: time.Now(), links: map[ServerID]*link{}}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Connect keeps a connection to a server until Forget is called. If the connection is lost, the Mux dials again. If there is no connection
// at the moment, Connect makes the Mux dial at once, because the caller may know that the server is back.
func (m *Mux) Connect(to ServerID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed {
		return
	}
	if l := m.links[to]; l != nil {
		l.dialNow()
		return
	}
	l := newLink(m, to)
	m.links[to] = l
	m.all.Go(l.run)
}

// Forget ends the connection to a server and fails the calls in progress. It does not call Link.
func (m *Mux) Forget(to ServerID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := m.links[to]; l != nil {
		l.cancel()
		delete(m.links, to)
	}
}

// Links returns the state of all links, ordered by server.
func (m *Mux) Links() []Link {
	m.mu.Lock()
	defer m.mu.Unlock()
	links := make([]Link, 0, len(m.links))
	for _, l := range m.links {
		links = append(links, l.state())
	}
	slices.SortFunc(links, func(a, b Link) int { return cmp.Compare(a.To, b.To) })
	return links
}

// Close ends all connections and fails all calls. It waits for everything that the
// Mux has started, and until the groups and Ask have finished their current requests.
func (m *Mux) Close() {
	m.mu.Lock()
	m.closed = true
	m.mu.Unlock()
	m.cancel()
	m.all.Wait()
}

// Call is CallContext without a limit of time. It returns at the latest when the Mux is closed.
func (m *Mux) Call(group uint64, to ServerID, request, response any, body io.Reader) error {
	return m.CallContext(m.ctx, group, to, request, response, body)
}

// Pipeline fails with hraft.ErrPipelineReplicationNotSupported.
func (m *Mux) Pipeline(uint64, ServerID) (hraft.AppendPipeline, error) {
	return nil, hraft.ErrPipelineReplicationNotSupported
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
	msg, err := encodeRequest(group, request, body)
	if err != nil {
		return err
	}
	mode := modeOf(request)
	wait := msg.kind == kindAppend && mode != sendGathered || msg.kind == kindOutline || msg.kind == kindInstall
	answer, err := m.exchange(ctx, to, msg, wait, mode)
	if err != nil {
		return err
	}
	return decodeResponse(msg.kind, answer, response)
}

// modeOf returns how a request and its answer are sent. Heartbeats are not urgent.
func modeOf(request any) sendMode {
	if r, ok := request.(*hraft.AppendEntriesRequest); ok && isHeartbeat(r) {
		return sendGathered
	}
	return sendNow
}

// tell implements peerTransport.
func (m *Mux) tell(group uint64, to ServerID, req *hraft.AppendEntriesRequest, mode sendMode) bool {
	s := m.connected(to)
	if s != nil && !isHeartbeat(req) {
		s = cmp.Or(s.forEntries(group), s) // there it can share a write with entries
	}
	msg, err := encodeRequest(group, req, nil)
	return s != nil && err == nil && s.send(msg, noAnswer, mode) == nil
}

// connected returns the connection to a server, or nil if there is none.
func (m *Mux) connected(to ServerID) *session {
	m.mu.Lock()
	l := m.links[to]
	m.mu.Unlock()
	if l == nil {
		return nil
	}
	s, _ := l.session(m.ctx, false) // fails only if it waits
	return s
}

// Ask sends a request to the Ask function of another node. The caller
// defines kind and the bytes of the request. The errors are those of Call.
func (m *Mux) Ask(ctx context.Context, to ServerID, kind uint8, request []byte) ([]byte, error) {
	msg := message{kind: kindAsk, head: []byte{kind}}
	msg.add(request)
	if err := msg.check(); err != nil {
		return nil, err
	}
	return m.exchange(ctx, to, msg, false, sendNow)
}

// exchange sends a message and returns the answer. If wait is true, it waits for a connection.
func (m *Mux) exchange(ctx context.Context, to ServerID, msg message, wait bool, mode sendMode) ([]byte, error) {
	m.mu.Lock()
	l, closed := m.links[to], m.closed
	m.mu.Unlock()
	switch {
	case closed:
		return nil, ErrClosed
	case l == nil:
		return nil, &PeerError{Group: msg.group, Server: to, reason: ErrNoPeer}
	}
	s, err := l.session(ctx, wait)
	if s != nil && msg.data {
		s, err = s.awaitData(ctx)
		mode = sendWithoutBlocking // its socket may stay full for longer than ctx allows
	}
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, &PeerError{Group: msg.group, Server: to, reason: ErrNoPeer}
	}
	return s.exchange(ctx, msg, mode)
}
