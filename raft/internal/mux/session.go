package mux

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// session is the end of a connection that sends requests.
type session struct {
	*muxConn
	to         rpc.ServerID
	unanswered *semaphore.Weighted // limits the payload of the bulk frames that wait for an answer
	smallBytes atomic.Int64        // payload of the other frames that wait for an answer

	// Only a control connection has these.
	data    atomic.Pointer[dataConns]
	hasData chan struct{} // closed when data is set

	callsMu sync.Mutex      // guards the fields below
	calls   map[uint32]call // by Corr; nil once the connection has ended
	corr    uint32
}

type incomingAnswer struct {
	kind    uint8
	payload []byte
}

func newSession(ctx context.Context, conn net.Conn, to rpc.ServerID, peer *peerActivity) *session {
	return &session{
		muxConn:    newMuxConn(ctx, conn, peer),
		to:         to,
		hasData:    make(chan struct{}),
		calls:      map[uint32]call{},
		unanswered: semaphore.NewWeighted(unansweredBytes),
	}
}

// run passes the answers to the calls that wait for them, until the connection is lost.
func (s *session) run() error {
	for {
		f, err := s.next()
		if err != nil {
			return err
		}
		b, err := s.payload(f)
		if err != nil {
			return err
		}
		if answer := s.take(f.corr); answer != nil {
			answer <- incomingAnswer{kind: f.kind, payload: b}
		}
	}
}

// take removes a call and returns its channel, or nil if nobody waits for the answer.
func (s *session) take(corr uint32) chan incomingAnswer {
	s.callsMu.Lock()
	defer s.callsMu.Unlock()
	c := s.calls[corr]
	delete(s.calls, corr)
	s.release(c)
	return c.answer
}

// release undoes what start and begin have counted for a call.
func (s *session) release(c call) {
	if c.ended != nil {
		close(c.ended)
	}
	if c.entries {
		s.appends.Add(-1)
	}
	if c.size > BulkBytes {
		s.unanswered.Release(c.size)
	} else {
		s.smallBytes.Add(-c.size)
	}
}

// end closes the connection, fails the calls in progress and waits for everything that the connection has started.
func (s *session) end() {
	s.close()
	s.callsMu.Lock()
	calls := s.calls
	s.calls = nil
	s.callsMu.Unlock()
	for _, c := range calls {
		s.release(c)
		close(c.answer)
	}
	s.background.Wait()
}

// exchange sends a request and returns the answer.
func (s *session) exchange(ctx context.Context, m rpc.Message, mode rpc.SendMode) ([]byte, error) {
	c, err := s.start(ctx, m, mode)
	if err != nil {
		return nil, err
	}
	return c.wait(ctx)
}

// start sends a request. A bulk frame first waits for room.
func (s *session) start(ctx context.Context, m rpc.Message, mode rpc.SendMode) (call, error) {
	if m.Size > BulkBytes {
		if err := s.unanswered.Acquire(ctx, int64(min(m.Size, unansweredBytes))); err != nil {
			return call{}, err
		}
	}
	return s.begin(m, mode)
}

// NoAnswer is the Corr of a request that gets no answer.
const NoAnswer = 0

// call is a request that was sent.
type call struct {
	session *session
	group   uint64
	corr    uint32
	size    int64               // payload bytes; counted in session.unanswered or session.smallBytes
	entries bool                // an append with entries; counted in muxConn.appends
	answer  chan incomingAnswer // has one place; closed if the connection ends first
	ended   chan struct{}       // created on demand by the method end, and only in the copy in session.calls
}

// end returns a channel that is closed when the call has its answer or has failed. It returns nil if that is so already.
func (c call) end() <-chan struct{} {
	s := c.session
	s.callsMu.Lock()
	defer s.callsMu.Unlock()
	stored, pending := s.calls[c.corr]
	if pending && stored.ended == nil {
		stored.ended = make(chan struct{})
		s.calls[c.corr] = stored
	}
	return stored.ended
}

// begin sends a request without waiting for room. A bulk frame must come through start, which reserves its room. The
// session forgets the call when the answer arrives, even if nobody waits for it.
func (s *session) begin(m rpc.Message, mode rpc.SendMode) (call, error) {
	c := call{
		session: s,
		group:   m.Group,
		size:    int64(min(m.Size, unansweredBytes)),
		entries: m.Entries,
		answer:  make(chan incomingAnswer, 1),
	}
	if c.entries {
		s.appends.Add(1)
	}
	if c.size <= BulkBytes {
		s.smallBytes.Add(c.size)
	}
	s.callsMu.Lock()
	if s.calls != nil {
		s.corr = max(s.corr+1, NoAnswer+1) // skips NoAnswer when the counter wraps around
		c.corr = s.corr
		s.calls[c.corr] = c
	} else { // the connection has ended; c.corr stays NoAnswer
		s.release(c)
	}
	s.callsMu.Unlock()
	if c.corr == NoAnswer || s.send(m, c.corr, mode) != nil {
		s.take(c.corr)
		return call{}, rpc.NewPeerError(m.Group, s.to, rpc.ErrNoPeer)
	}
	return c, nil
}

// wait returns the answer.
func (c call) wait(ctx context.Context) ([]byte, error) {
	select {
	case a, ok := <-c.answer:
		switch {
		case !ok:
			return nil, rpc.NewPeerError(c.group, c.session.to, connectionLost{})
		case a.kind == rpc.KindError:
			return nil, rpc.DecodeError(c.group, c.session.to, a.payload)
		}
		return a.payload, nil
	case <-ctx.Done():
		c.abandon()
		return nil, ctx.Err()
	}
}

// abandon forgets the call.
func (c call) abandon() {
	c.session.take(c.corr)
	c.session.withdraw(c.corr)
}

// connectionLost means that the other node may or may not have handled the request.
type connectionLost struct{}

func (connectionLost) Error() string {
	return "raft: the connection was lost before the answer arrived"
}
func (connectionLost) Unwrap() error { return rpc.ErrUnknownOutcome }
