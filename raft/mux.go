package raft

import (
	"cmp"
	"context"
	"errors"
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

const (
	// groupWait is how long a request waits for a group that is not open yet. All nodes open a new stream at about the same time.
	groupWait = time.Second
	// maxServing is how many requests of one connection are served at the same time. If there are more, the connection is not read. The
	// limit only bounds memory if something is wrong, because each group sends only a few requests at a time.
	maxServing = 1 << 14
)

// Mux sends the requests of all groups of this node to other nodes, and serves the requests of those nodes. Each pair of nodes has one
// connection in each direction. mux_codec.go defines the messages. A Mux is safe for concurrent use.
type Mux struct {
	cfg    MuxConfig
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	all    sync.WaitGroup // goroutines of links and calls of Serve

	mu     sync.Mutex // guards the fields below
	closed bool
	links  map[ServerID]*link
}

var _ ContextPeers = (*Mux)(nil)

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
	m := &Mux{cfg: cfg, links: map[ServerID]*link{}}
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
//
// If the connection is lost before the answer arrives, the error is ErrUnknownOutcome. Errors of the other node can be matched with
// errors.Is if they are ErrNotLeader, ErrUnknownOutcome, ErrClosed, ErrRefused or ErrNoPeer.
func (m *Mux) CallContext(ctx context.Context, group uint64, to ServerID, request, response any, body io.Reader) error {
	msg, err := encodeRequest(group, request, body)
	if err != nil {
		return err
	}
	heartbeat := heartbeats(request)
	wait := msg.kind == kindAppend && !heartbeat || msg.kind == kindOutline || msg.kind == kindInstall || msg.kind == kindInstallRecords
	answer, err := m.exchange(ctx, to, msg, wait, heartbeat)
	if err != nil {
		return err
	}
	return decodeResponse(msg.kind, answer, response)
}

func heartbeats(request any) bool {
	r, ok := request.(*hraft.AppendEntriesRequest)
	return ok && isHeartbeat(r)
}

// Ask sends a request to the Ask function of another node. The caller
// defines kind and the bytes of the request. The errors are those of Call.
func (m *Mux) Ask(ctx context.Context, to ServerID, kind uint8, request []byte) ([]byte, error) {
	msg := message{kind: kindAsk, head: []byte{kind}}
	msg.add(request)
	if err := msg.check(); err != nil {
		return nil, err
	}
	return m.exchange(ctx, to, msg, false, false)
}

// exchange sends a message and returns the answer. If wait is true, it waits for a connection. mayDelay is as in muxConn.send.
func (m *Mux) exchange(ctx context.Context, to ServerID, msg message, wait, mayDelay bool) ([]byte, error) {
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
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, &PeerError{Group: msg.group, Server: to, reason: ErrNoPeer}
	}
	return s.exchange(ctx, msg, mayDelay)
}

// Serve answers the requests of the node at the other end of conn, until the connection ends or the Mux is closed. Then it closes conn and
// returns. Groups may still be working on requests; Close waits for them.
func (m *Mux) Serve(conn net.Conn, from ServerID) {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		conn.Close()
		return
	}
	m.all.Add(1)
	m.mu.Unlock()
	defer m.all.Done()

	ctx, cancel := context.WithCancel(m.ctx)
	s := &server{
		mux: m, from: from, muxConn: newMuxConn(ctx, conn), slots: make(chan struct{}, maxServing),
		sender: hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax, ID: []byte(from), Addr: []byte(from)},
	}
	err := s.run(ctx)
	s.close()
	cancel()
	m.all.Go(s.background.Wait)
	if m.ctx.Err() == nil && !errors.Is(err, io.EOF) {
		m.cfg.Logger.Info("another node's connection to this node was lost", zap.String("server", string(from)), zap.Error(err))
	}
}

// server is the end of a connection that answers requests.
type server struct {
	*muxConn
	mux    *Mux
	from   ServerID
	sender hraft.RPCHeader // the header of each request
	slots  chan struct{}   // one for each request that is being served
}

// run reads requests and starts a goroutine for each, so that no group waits while another group waits for its disk.
func (s *server) run(ctx context.Context) error {
	for {
		f, err := s.next()
		if err != nil {
			return err
		}
		request, body, err := s.request(f)
		if err != nil && !errors.Is(err, ErrRefused) {
			return err
		}
		select {
		case s.slots <- struct{}{}:
		case <-s.ended:
			return net.ErrClosed
		}
		s.background.Go(func() {
			if err == nil {
				s.serve(ctx, f, request, body)
			} else {
				s.answer(ctx, f, message{}, err, false)
			}
			<-s.slots
		})
	}
}

// asked is a request that was sent with Mux.Ask.
type asked struct {
	kind uint8
	data []byte
}

// request reads the payload of a request.
func (s *server) request(f incoming) (request any, body []byte, err error) {
	if f.kind == kindAppend {
		request, sum, err := readAppend(s.in, f.size, s.sender, sumOf(f.corr, f.group, f.kind))
		if err == nil {
			err = s.verify(sum)
		}
		return request, nil, err
	}
	b, err := s.payload(f)
	switch {
	case err != nil:
		return nil, nil, err
	case f.kind != kindAsk:
		return decodeRequest(f.kind, b, s.sender)
	case len(b) == 0:
		return nil, nil, malformed("ask", "the kind is missing")
	}
	return asked{kind: b[0], data: b[1:]}, nil, nil
}

func (s *server) serve(ctx context.Context, f incoming, request any, body []byte) {
	var answer message
	if r, ok := request.(asked); ok {
		b, err := s.mux.cfg.Ask(ctx, s.from, r.kind, r.data)
		answer.add(b)
		if err == nil {
			err = answer.check()
		}
		s.answer(ctx, f, answer, err, false)
		return
	}
	g, err := s.mux.group(ctx, f.group)
	if err == nil {
		var response any
		if response, err = g.Serve(ctx, request, body); err == nil {
			answer.head = encodeResponse(response)
		}
	}
	s.answer(ctx, f, answer, err, heartbeats(request))
}

func (s *server) answer(ctx context.Context, f incoming, answer message, err error, mayDelay bool) {
	answer.group, answer.kind = f.group, f.kind
	if err != nil && ctx.Err() != nil {
		return // send no answer: the caller will get ErrUnknownOutcome, which is true
	}
	if err != nil {
		answer = message{group: f.group, kind: kindError, head: encodeError(err)}
	}
	_ = s.send(answer, f.corr, mayDelay) // if the connection has ended, nobody waits for the answer
}

// group returns a group of this node. If the group is not open, it waits up to groupWait.
func (m *Mux) group(ctx context.Context, id uint64) (*Group, error) {
	for wait := time.Millisecond; ; wait *= 2 {
		if g := m.cfg.Group(id); g != nil {
			return g, nil
		}
		if wait > groupWait {
			return nil, &PeerError{Group: id, Server: m.cfg.Self, reason: ErrNoPeer}
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
