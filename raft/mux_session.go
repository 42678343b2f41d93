package raft

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// session is the end of a connection that sends requests.
type session struct {
	*muxConn
	to         ServerID
	unanswered *semaphore.Weighted // payload of bulk frames
	smallBytes atomic.Int64        // payload of the other frames that wait for an answer

	// Only a control connection has these.
	data    atomic.Pointer[session]
	hasData chan struct{} // closed when data is set

	callsMu sync.Mutex      // guards the fields below
	calls   map[uint32]call // by Corr; nil once the connection has ended
	corr    uint32
}

type incomingAnswer struct {
	kind    uint8
	payload []byte
}

func newSession(ctx context.Context, conn net.Conn, to ServerID, peer *peerActivity) *session {
	return &session{
		muxConn: newMuxConn(ctx, conn, peer), to: to, hasData: make(chan struct{}),
		calls: map[uint32]call{}, unanswered: semaphore.NewWeighted(unansweredBytes),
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
	if c.entries {
		s.appends.Add(-1)
	}
	if c.size > bulkBytes {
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
func (s *session) exchange(ctx context.Context, m message, mode sendMode) ([]byte, error) {
	c, err := s.start(ctx, m, mode)
	if err != nil {
		return nil, err
	}
	return c.wait(ctx)
}

// start sends a request. A bulk frame first waits for room.
func (s *session) start(ctx context.Context, m message, mode sendMode) (call, error) {
	if m.size > bulkBytes {
		if err := s.unanswered.Acquire(ctx, int64(min(m.size, unansweredBytes))); err != nil {
			return call{}, err
		}
	}
	return s.begin(m, mode)
}

// noAnswer is the Corr of a request that gets no answer. Older builds answer it, and run drops that answer.
const noAnswer = 0

// call is a request that was sent.
type call struct {
	session *session
	group   uint64
	corr    uint32
	size    int64               // it counts in unanswered or smallBytes
	entries bool                // it counts in muxConn.appends
	answer  chan incomingAnswer // has one place; closed if the connection ends first
}

// begin sends a request; only start may give it a bulk frame. The session forgets the call when the answer arrives, also
// if nobody waits for it.
func (s *session) begin(m message, mode sendMode) (call, error) {
	c := call{session: s, group: m.group, size: int64(min(m.size, unansweredBytes)), entries: m.entries, answer: make(chan incomingAnswer, 1)}
	if c.entries {
		s.appends.Add(1)
	}
	if c.size <= bulkBytes {
		s.smallBytes.Add(c.size)
	}
	s.callsMu.Lock()
	if s.calls != nil {
		s.corr = max(s.corr+1, noAnswer+1)
		c.corr = s.corr
		s.calls[c.corr] = c
	} else {
		s.release(c)
	}
	s.callsMu.Unlock()
	if c.corr == noAnswer || s.send(m, c.corr, mode) != nil {
		s.take(c.corr)
		return call{}, &PeerError{Group: m.group, Server: s.to, reason: ErrNoPeer}
	}
	return c, nil
}

// wait returns the answer.
func (c call) wait(ctx context.Context) ([]byte, error) {
	select {
	case a, ok := <-c.answer:
		switch {
		case !ok:
			return nil, &PeerError{Group: c.group, Server: c.session.to, reason: connectionLost{}}
		case a.kind == kindError:
			return nil, decodeError(c.group, c.session.to, a.payload)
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
func (connectionLost) Unwrap() error { return ErrUnknownOutcome }
