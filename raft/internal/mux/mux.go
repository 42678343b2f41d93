package mux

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

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Config configures a Mux. A zero field means its default.
type Config struct {
	// Self is the id of this node. Required.
	Self rpc.ServerID
	// Dial connects to another node. Both nodes must have authenticated each other on the connection. From its first
	// byte on, it then carries RAFT, PING and PONG frames. A *net.TCPConn is best, because it can send an append with
	// one system call. Dial must return when ctx ends. Required.
	//
	// A connection that holds bytes back, as TLS does, should have the method OnArrival(func()), also for Serve. Its
	// Read then calls that function whenever bytes arrive.
	Dial func(ctx context.Context, to rpc.ServerID) (net.Conn, error)
	// Ask answers the requests that other nodes send with Mux.Ask. It may keep request. ctx ends with the connection.
	// Default: all requests are refused.
	Ask func(ctx context.Context, from rpc.ServerID, kind uint8, request []byte) ([]byte, error)
	// Beat gets what other nodes send with Mux.SendBeat, in order. It must not block. Default: none.
	Beat func(from rpc.ServerID, beat []byte)
	// Link is called for each change of a link. The calls for one link come in order and from one goroutine. It must not
	// block. Default: none.
	Link func(Link)
	// Logger logs when connections are made and lost. Default: none.
	Logger *zap.Logger
	// Version returns the version of some state of this node. The Mux sends it ahead of its messages, and the
	// other node passes it to its HeardVersion before it handles any later request or answer. Neither may block. Set
	// both or none.
	Version      func() uint64
	HeardVersion func(uint64)
}

// Link describes the connection on which this node sends requests to another node.
type Link struct {
	To      rpc.ServerID
	Up      bool
	Refused bool      // the other host refused the last attempt to connect, so no process listens there
	Heard   time.Time // when the last bytes arrived; zero if none ever did
}

// Mux sends the requests of all groups of this node to other nodes, and serves the requests of those nodes. Each pair
// of nodes has one link in each direction (data.go). A Mux is safe for concurrent use.
type Mux struct {
	cfg    Config
	find   func(group uint64) rpc.Replica
	began  time.Time
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	all    sync.WaitGroup // goroutines of links and calls of Serve
	peers  sync.Map       // *peerActivity by ServerID

	mu     sync.Mutex // guards the fields below
	closed bool
	links  map[rpc.ServerID]*link
}

// New returns a Mux without connections. find returns the replica that serves a request of another node, or nil if its
// group is not open.
func New(cfg Config, find func(group uint64) rpc.Replica) *Mux {
	if cfg.Ask == nil {
		cfg.Ask = func(_ context.Context, _ rpc.ServerID, kind uint8, _ []byte) ([]byte, error) {
			return nil, fmt.Errorf("%w: kind %d", rpc.ErrRefused, kind)
		}
	}
	if cfg.Beat == nil {
		cfg.Beat = func(rpc.ServerID, []byte) {}
	}
	if cfg.Link == nil {
		cfg.Link = func(Link) {}
	}
	if cfg.Logger == nil {
		cfg.Logger = zap.NewNop()
	}
	m := &Mux{cfg: cfg, find: find, began: time.Now(), links: map[rpc.ServerID]*link{}}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m
}

// Connect keeps a connection to a server until Forget is called. If the connection is lost, the Mux dials again. If
// there is no connection at the moment, Connect makes the Mux dial at once, because the caller may know that the server
// is back.
func (m *Mux) Connect(to rpc.ServerID) {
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
func (m *Mux) Forget(to rpc.ServerID) {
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

// call sends a request to a group's replica on another server, and waits for the answer (rpc.Transport.Call).
//
// Without a connection, it fails at once with ErrNoPeer. Only appends and snapshots wait for a connection: if they
// failed at once, raft would pause for up to 10 s after several failures, and a follower that has returned would lag
// meanwhile. An InstallRecordsRequest does not wait, because its Since would be out of date. The group repeats it.
func (m *Mux) call(ctx context.Context, group uint64, to rpc.ServerID, request, response any, body io.Reader) error {
	msg, err := rpc.EncodeRequest(group, request, body)
	if err != nil {
		return err
	}
	mode := modeOf(request)
	urgentAppend := msg.Kind == rpc.KindAppend && mode != rpc.SendGathered
	wait := urgentAppend || msg.Kind == rpc.KindOutline || msg.Kind == rpc.KindInstall
	answer, err := m.exchange(ctx, to, msg, wait, mode)
	if err != nil {
		return err
	}
	return rpc.DecodeResponse(msg.Kind, answer, response)
}

// modeOf returns how a request and its answer are sent. Heartbeats are not urgent.
func modeOf(request any) rpc.SendMode {
	if r, ok := request.(*hraft.AppendEntriesRequest); ok && rpc.IsHeartbeat(r) {
		return rpc.SendGathered
	}
	return rpc.SendNow
}

// tell sends an append that gets no answer, without blocking, and reports whether it could (rpc.Transport.Tell).
func (m *Mux) tell(group uint64, to rpc.ServerID, req *hraft.AppendEntriesRequest, mode rpc.SendMode) bool {
	s := m.connected(to)
	if s != nil && !rpc.IsHeartbeat(req) {
		s = cmp.Or(s.forEntries(group).small, s) // there it can share a write with entries
	}
	msg, err := rpc.EncodeRequest(group, req, nil)
	return s != nil && err == nil && s.send(msg, NoAnswer, mode) == nil
}

// connected returns the connection to a server, or nil if there is none.
func (m *Mux) connected(to rpc.ServerID) *session {
	m.mu.Lock()
	l := m.links[to]
	m.mu.Unlock()
	if l == nil {
		return nil
	}
	const wait = false
	s, _ := l.session(m.ctx, wait) // fails only if it waits
	return s
}

// Ask sends a request to the Ask function of another node. The caller
// defines kind and the bytes of the request. The errors are those of rpc.Transport.Call.
func (m *Mux) Ask(ctx context.Context, to rpc.ServerID, kind uint8, request []byte) ([]byte, error) {
	// A request of this size holds a large record, which would delay heartbeats on the control connection.
	msg := rpc.Message{Kind: rpc.KindAsk, Head: []byte{kind}, Data: len(request) > 2*rpc.MaxAppendBytes}
	msg.Add(request)
	if err := msg.Check(); err != nil {
		return nil, err
	}
	const wait = false
	return m.exchange(ctx, to, msg, wait, rpc.SendNow)
}

// exchange sends a message and returns the answer. If wait is true, it waits for a connection.
func (m *Mux) exchange(
	ctx context.Context, to rpc.ServerID, msg rpc.Message, wait bool, mode rpc.SendMode,
) ([]byte, error) {
	m.mu.Lock()
	l := m.links[to]
	closed := m.closed
	m.mu.Unlock()
	switch {
	case closed:
		return nil, rpc.ErrClosed
	case l == nil:
		return nil, rpc.NewPeerError(msg.Group, to, rpc.ErrNoPeer)
	}
	s, err := l.session(ctx, wait)
	if s != nil && msg.Data {
		s, err = s.awaitData(ctx, msg)
		mode = rpc.SendWithoutBlocking // its socket may stay full for longer than ctx allows
	}
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, rpc.NewPeerError(msg.Group, to, rpc.ErrNoPeer)
	}
	return s.exchange(ctx, msg, mode)
}
