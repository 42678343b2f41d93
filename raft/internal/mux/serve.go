package mux

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

const (
	// groupWait is how long a request waits for a group that is not open yet. All nodes open a new stream at about the
	// same time.
	groupWait = time.Second
	// maxServing is how many requests of one connection are served at the same time. If there are more, the connection
	// is not read. The limit only bounds memory if something is wrong, because each group sends only a few requests at
	// a time.
	maxServing = 1 << 14
	// maxIdle is how many goroutines of one connection wait for a request. A new goroutine would first have to grow its
	// stack.
	maxIdle = 16
)

// Serve answers the requests of the node at the other end of conn, until the connection ends or the Mux is closed. Then
// it closes conn and returns. Groups may still be working on requests; Close waits for them.
func (m *Mux) Serve(conn net.Conn, from rpc.ServerID) {
	m.mu.Lock()
	if m.closed {
		m.mu.Unlock()
		conn.Close()
		return
	}
	m.all.Add(1)
	m.mu.Unlock()
	defer m.all.Done()

	ctx, cancel := context.WithCancel(rpc.WithOrigin(m.ctx, from))
	s := &server{
		mux:     m,
		from:    from,
		muxConn: newMuxConn(ctx, conn, m.activity(from)),
		slots:   make(chan struct{}, maxServing),
		jobs:    make(chan job),
		queues:  appendQueues{waiting: map[uint64][]job{}},
		sender:  hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax, ID: []byte(from), Addr: []byte(from)},
	}
	err := s.run(ctx)
	s.close()
	cancel()
	m.all.Go(s.background.Wait)
	if m.ctx.Err() == nil && !s.isData.Load() && !errors.Is(err, io.EOF) {
		m.cfg.Logger.Info("another node's connection to this node was lost",
			zap.String("server", string(from)), zap.Error(err))
	}
}

// server is the end of a connection that answers requests.
type server struct {
	*muxConn
	mux    *Mux
	from   rpc.ServerID
	sender hraft.RPCHeader // the header of each request
	slots  chan struct{}   // one for each request that is being served
	jobs   chan job        // to the goroutines that wait for a request
	idle   atomic.Int32    // how many wait
	queues appendQueues
}

// job is a request that has been read.
type job struct {
	frame   incoming
	request any
	body    []byte
	refused error // not nil if the kind is unknown
}

// run reads requests. Each is served by a goroutine that has no other, so that no group waits while another group waits
// for its disk.
func (s *server) run(ctx context.Context) error {
	defer close(s.jobs)
	for {
		f, err := s.next()
		if err != nil {
			return err
		}
		request, body, err := s.request(f)
		if err != nil && !errors.Is(err, rpc.ErrRefused) {
			return err // an unknown kind of request gets an error as its answer, and the connection stays open
		}
		// These requests never block, so the reading goroutine handles them itself, in the order of their arrival.
		switch r := request.(type) {
		case *rpc.RestRequest:
			s.rest(ctx, f, r)
			continue
		case asked:
			if f.corr == NoAnswer {
				s.mux.cfg.Beat(s.from, r.data)
				continue
			}
		case *rpc.RoleRequest:
			s.isData.Store(r.Data)
			s.answer(ctx, f, rpc.Message{}, nil, rpc.SendWithoutBlocking)
			continue
		}
		select {
		case s.slots <- struct{}{}:
		case <-s.ended:
			return net.ErrClosed
		}
		j := job{frame: f, request: request, body: body, refused: err}
		// Appends of one group must keep their order, so this one waits if a goroutine is serving its group.
		if entriesOf(j) != nil && s.queues.add(j) {
			continue
		}
		// Give the job to an idle goroutine, or start a new one.
		select {
		case s.jobs <- j:
		default:
			s.background.Go(func() { s.work(ctx, j) })
		}
	}
}

// work serves j, and then further requests, until enough other goroutines wait for one.
func (s *server) work(ctx context.Context, j job) {
	for more := true; more; {
		if entriesOf(j) != nil {
			s.serveAppends(ctx, j)
		} else {
			s.serve(ctx, j)
			<-s.slots
		}
		more = s.idle.Add(1) <= maxIdle
		if more {
			j, more = <-s.jobs
		}
		s.idle.Add(-1)
	}
}

// asked is a request that was sent with Mux.Ask.
type asked struct {
	kind uint8
	data []byte
}

// request reads the payload of a request.
func (s *server) request(f incoming) (request any, body []byte, err error) {
	if f.kind == rpc.KindAppend {
		request, sum, err := rpc.ReadAppend(s.in, f.size, s.sender, rpc.SumOf(f.corr, f.group, f.kind))
		if err == nil {
			err = s.verify(sum)
		}
		return request, nil, err
	}
	b, err := s.payload(f)
	switch {
	case err != nil:
		return nil, nil, err
	case f.kind != rpc.KindAsk:
		return rpc.DecodeRequest(f.kind, b, s.sender)
	case len(b) == 0:
		return nil, nil, rpc.Malformed("ask", "the kind is missing")
	}
	return asked{kind: b[0], data: b[1:]}, nil, nil
}

// serve answers a request other than an append with entries.
func (s *server) serve(ctx context.Context, j job) {
	answer := rpc.Message{}
	err := j.refused
	if r, ok := j.request.(asked); ok {
		var b []byte
		b, err = s.mux.cfg.Ask(ctx, s.from, r.kind, r.data)
		answer.Add(b)
		if err == nil {
			err = answer.Check()
		}
	} else if err == nil {
		answer, err = s.serveGroup(ctx, j.frame.group, j.request, j.body)
	}
	s.answer(ctx, j.frame, answer, err, modeOf(j.request))
}

// serveGroup returns the answer of a group to a request.
func (s *server) serveGroup(ctx context.Context, group uint64, request any, body []byte) (answer rpc.Message, _ error) {
	g, err := s.mux.group(ctx, group)
	if err != nil {
		return answer, err
	}
	response, err := g.Serve(ctx, request, body)
	if err != nil {
		return answer, err
	}
	// A large answer goes into the body, so that the answers to appends can overtake it.
	if b := rpc.EncodeResponse(response); len(b) > roomBytes {
		answer.Add(b)
	} else {
		answer.Head = b
	}
	return answer, nil
}

// answer sends the answer to the request f, or err if that is not nil.
func (s *server) answer(ctx context.Context, f incoming, answer rpc.Message, err error, mode rpc.SendMode) {
	if f.corr == NoAnswer {
		return
	}
	answer.Group = f.group
	answer.Kind = f.kind
	if err != nil && ctx.Err() != nil {
		return // send no answer: the caller will get ErrUnknownOutcome, which is true
	}
	if err != nil {
		answer = rpc.Message{Group: f.group, Kind: rpc.KindError, Head: rpc.EncodeError(err)}
	}
	_ = s.send(answer, f.corr, mode) // if the connection has ended, nobody waits for the answer
}

// group returns a group of this node. If the group is not open, it waits up to groupWait.
func (m *Mux) group(ctx context.Context, id uint64) (rpc.Replica, error) {
	for wait := time.Millisecond; ; wait *= 2 {
		if g := m.find(id); g != nil {
			return g, nil
		}
		if wait > groupWait {
			return nil, rpc.NewPeerError(id, m.cfg.Self, rpc.ErrNoPeer)
		}
		if !backoff.Sleep(ctx, wait) {
			return nil, ctx.Err()
		}
	}
}
