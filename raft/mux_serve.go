package raft

import (
	"context"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"
)

const (
	// groupWait is how long a request waits for a group that is not open yet. All nodes open a new stream at about the same time.
	groupWait = time.Second
	// maxServing is how many requests of one connection are served at the same time. If there are more, the connection is not read. The
	// limit only bounds memory if something is wrong, because each group sends only a few requests at a time.
	maxServing = 1 << 14
	// maxIdle is how many goroutines of one connection wait for a request. A new goroutine would first have to grow its stack.
	maxIdle = 16
)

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
		mux: m, from: from, muxConn: newMuxConn(ctx, conn), slots: make(chan struct{}, maxServing), jobs: make(chan job),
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
	jobs   chan job        // to the goroutines that wait for a request
	idle   atomic.Int32    // how many wait
}

// job is a request that has been read.
type job struct {
	frame   incoming
	request any
	body    []byte
	refused error // not nil if the kind is unknown
}

// run reads requests. Each is served by a goroutine that has no other, so that no group waits while another group waits for its disk.
func (s *server) run(ctx context.Context) error {
	defer close(s.jobs)
	for {
		f, err := s.next()
		if err != nil {
			return err
		}
		request, body, err := s.request(f)
		if err != nil && !errors.Is(err, ErrRefused) {
			return err
		}
		if r, ok := request.(*restRequest); ok {
			s.rest(ctx, f, r)
			continue
		}
		select {
		case s.slots <- struct{}{}:
		case <-s.ended:
			return net.ErrClosed
		}
		j := job{f, request, body, err}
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
		if j.refused == nil {
			s.serve(ctx, j.frame, j.request, j.body)
		} else {
			s.answer(ctx, j.frame, message{}, j.refused, sendNow)
		}
		<-s.slots
		if more = s.idle.Add(1) <= maxIdle; more {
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
		s.answer(ctx, f, answer, err, sendNow)
		return
	}
	if r, ok := request.(*hraft.AppendEntriesRequest); ok && len(r.Entries) > 0 {
		s.appends.Add(1)
		defer s.appends.Add(-1)
	}
	g, err := s.mux.group(ctx, f.group)
	if err == nil {
		var response any
		if response, err = g.Serve(ctx, request, body); err == nil {
			answer.head = encodeResponse(response)
		}
	}
	s.answer(ctx, f, answer, err, modeOf(request))
}

func (s *server) answer(ctx context.Context, f incoming, answer message, err error, mode sendMode) {
	if f.corr == noAnswer {
		return
	}
	answer.group, answer.kind = f.group, f.kind
	if err != nil && ctx.Err() != nil {
		return // send no answer: the caller will get ErrUnknownOutcome, which is true
	}
	if err != nil {
		answer = message{group: f.group, kind: kindError, head: encodeError(err)}
	}
	_ = s.send(answer, f.corr, mode) // if the connection has ended, nobody waits for the answer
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
