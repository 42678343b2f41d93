package raft

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"
)

const (
	// A link waits before it dials again: redialAfter at first, then twice as long each time, up to redialLimit.
	redialAfter = 10 * time.Millisecond
	redialLimit = 500 * time.Millisecond
	// dialTime is how long one attempt to connect may take.
	dialTime = lostAfter
	// unansweredBytes limits the payload of bulk frames that wait for an answer from
	// one node, because that node holds them in memory. Further bulk frames wait here.
	unansweredBytes = 32 << 20
)

// link keeps this node's connection to another node.
type link struct {
	mux    *Mux
	to     ServerID
	ctx    context.Context // ends with Forget and Close
	cancel context.CancelFunc
	now    chan struct{} // has a value if run must dial without waiting

	mu      sync.Mutex    // guards the fields below
	current *session      // nil if there is no connection
	up      chan struct{} // closed while there is a connection
	refused bool
	heard   time.Time // when bytes last arrived on an earlier connection
}

func newLink(m *Mux, to ServerID) *link {
	l := &link{mux: m, to: to, up: make(chan struct{}), now: make(chan struct{}, 1)}
	l.ctx, l.cancel = context.WithCancel(m.ctx)
	return l
}

// run connects and serves connections until the link is forgotten.
func (l *link) run() {
	logger := l.mux.cfg.Logger.With(zap.String("server", string(l.to)))
	pause := redialAfter
	logged := false // the reason for the missing connection was logged
	for l.ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(l.ctx, dialTime)
		conn, err := l.mux.cfg.Dial(ctx, l.to)
		cancel()
		if err == nil {
			began := time.Now()
			s := newSession(l.ctx, conn, l.to)
			l.set(s, false)
			logger.Info("connected")
			logged = false
			err = s.run()
			l.set(nil, false)
			s.end()
			if time.Since(began) > redialLimit {
				pause = redialAfter
			}
			if l.ctx.Err() == nil {
				logger.Warn("the connection was lost", zap.Error(err))
			}
		} else {
			l.set(nil, errors.Is(err, syscall.ECONNREFUSED))
			if !logged && l.ctx.Err() == nil {
				logger.Warn("no connection: the node will try again", zap.Error(err))
				logged = true
			}
		}
		select {
		case <-time.After(pause):
		case <-l.now:
		case <-l.ctx.Done():
		}
		pause = min(2*pause, redialLimit)
	}
}

// dialNow ends the wait before the next attempt.
func (l *link) dialNow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current == nil {
		select {
		case l.now <- struct{}{}:
		default:
		}
	}
}

// set stores the current connection, and calls Link if that changes anything.
func (l *link) set(s *session, refused bool) {
	l.mu.Lock()
	changed := s != l.current || refused != l.refused
	if l.current != nil {
		l.heard = time.Unix(0, l.current.heard.Load())
	}
	if s == nil && l.current != nil {
		l.up = make(chan struct{})
	}
	if s != nil {
		close(l.up)
	}
	l.current, l.refused = s, refused
	l.mu.Unlock()
	if changed && l.ctx.Err() == nil {
		l.mux.cfg.Link(l.state())
	}
}

func (l *link) state() Link {
	l.mu.Lock()
	defer l.mu.Unlock()
	s := Link{To: l.to, Up: l.current != nil, Refused: l.refused, Heard: l.heard}
	if l.current != nil {
		s.Heard = time.Unix(0, l.current.heard.Load())
	}
	return s
}

// session returns the current connection, or nil if there is none. If
// wait is true, it waits for one until ctx ends or the link is forgotten.
func (l *link) session(ctx context.Context, wait bool) (*session, error) {
	for {
		l.mu.Lock()
		s, up := l.current, l.up
		l.mu.Unlock()
		if s != nil || !wait {
			return s, nil
		}
		select {
		case <-up:
		case <-l.ctx.Done():
			return nil, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// session is the end of a connection that sends requests.
type session struct {
	*muxConn
	to         ServerID
	unanswered *semaphore.Weighted

	callsMu sync.Mutex      // guards the fields below
	calls   map[uint32]call // by Corr; nil once the connection has ended
	corr    uint32
}

type incomingAnswer struct {
	kind    uint8
	payload []byte
}

func newSession(ctx context.Context, conn net.Conn, to ServerID) *session {
	return &session{
		muxConn: newMuxConn(ctx, conn), to: to,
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
	if c.entries {
		s.appends.Add(-1)
	}
	return c.answer
}

// end closes the connection, fails the calls in progress and waits for everything that the connection has started.
func (s *session) end() {
	s.close()
	s.callsMu.Lock()
	calls := s.calls
	s.calls = nil
	s.callsMu.Unlock()
	for _, c := range calls {
		close(c.answer)
	}
	s.background.Wait()
}

// exchange sends a request and returns the answer.
func (s *session) exchange(ctx context.Context, m message, mode sendMode) ([]byte, error) {
	if m.size > bulkBytes {
		n := int64(min(m.size, unansweredBytes))
		if err := s.unanswered.Acquire(ctx, n); err != nil {
			return nil, err
		}
		defer s.unanswered.Release(n)
	}
	c, err := s.begin(m, mode)
	if err != nil {
		return nil, err
	}
	return c.wait(ctx)
}

// noAnswer is the Corr of a request that gets no answer. Older builds answer it, and run drops that answer.
const noAnswer = 0

// call is a request that was sent.
type call struct {
	session *session
	group   uint64
	corr    uint32
	entries bool                // it counts in muxConn.appends
	answer  chan incomingAnswer // has one place; closed if the connection ends first
}

// begin sends a request. The session forgets the call when the answer arrives, also if nobody waits for it.
func (s *session) begin(m message, mode sendMode) (call, error) {
	c := call{session: s, group: m.group, entries: m.kind == kindAppend && m.size > 0, answer: make(chan incomingAnswer, 1)}
	s.callsMu.Lock()
	if s.calls != nil {
		s.corr = max(s.corr+1, noAnswer+1)
		c.corr = s.corr
		s.calls[c.corr] = c
		if c.entries {
			s.appends.Add(1)
		}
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
		c.session.take(c.corr)
		return nil, ctx.Err()
	}
}

// connectionLost means that the other node may or may not have handled the request.
type connectionLost struct{}

func (connectionLost) Error() string {
	return "raft: the connection was lost before the answer arrived"
}
func (connectionLost) Unwrap() error { return ErrUnknownOutcome }
