package mux

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"syscall"
	"time"

	"go.uber.org/zap"

	netlink "github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

const (
	// A link waits before it dials again: redialAfter at first, then twice as long each time, up to RedialLimit.
	redialAfter = 10 * time.Millisecond
	RedialLimit = 500 * time.Millisecond
	// dialTime is how long one attempt to connect may take without progress.
	dialTime = lostAfter
	// unansweredBytes limits the payload of bulk frames that wait for an answer from
	// one node, because that node holds them in memory. Further bulk frames wait here.
	unansweredBytes = 32 << 20
)

// link keeps this node's connection to another node.
type link struct {
	mux        *Mux
	to         rpc.ServerID
	ctx        context.Context // ends with Forget and Close
	cancel     context.CancelFunc
	dialSignal chan struct{} // has a value if run must dial without waiting

	mu      sync.Mutex    // guards the fields below
	current *session      // nil if there is no connection
	up      chan struct{} // closed while there is a connection
	refused bool          // the other host refused the last attempt to connect
	heard   time.Time     // when bytes last arrived on an earlier connection
}

func newLink(m *Mux, to rpc.ServerID) *link {
	l := &link{mux: m, to: to, up: make(chan struct{}), dialSignal: make(chan struct{}, 1)}
	l.ctx, l.cancel = context.WithCancel(m.ctx)
	return l
}

// run connects and serves connections until the link is forgotten.
func (l *link) run() {
	const notRefused = false
	logger := l.mux.cfg.Logger.With(zap.String("server", string(l.to)))
	pauses := backoff.Pauses{First: redialAfter, Limit: RedialLimit}
	logged := false // the reason for the missing connection was logged
	for l.ctx.Err() == nil {
		conn, err := l.dial(l.ctx, dialTime)
		if err == nil {
			began := time.Now()
			s := newSession(l.ctx, conn, l.to, l.mux.activity(l.to))
			l.set(s, notRefused)
			logger.Info("connected")
			logged = false
			err = l.serve(s)
			l.set(nil, notRefused)
			s.end()
			// Only a connection that has lasted resets the backoff. A peer that hangs up at once is not dialled in a
			// tight loop.
			if time.Since(began) > RedialLimit {
				pauses.Reset()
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
		case <-time.After(pauses.Next()):
		case <-l.dialSignal:
		case <-l.ctx.Done():
		}
	}
}

// dial makes one attempt to connect. Config.Dial may report progress, which restarts the timeout.
func (l *link) dial(ctx context.Context, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := netlink.WithStallTimeout(ctx, timeout, context.DeadlineExceeded)
	defer cancel()
	conn, err := l.mux.cfg.Dial(ctx, l.to)
	if err != nil && errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		err = fmt.Errorf("no answer within %v: %w", timeout, err)
	}
	return conn, err
}

// serve runs the connections of the link until one of them is lost, and returns why.
func (l *link) serve(control *session) error {
	ctx, lost := context.WithCancelCause(l.ctx)
	control.background.Go(func() {
		lost(l.runData(ctx, control))
		control.close()
	})
	lost(control.run())
	return context.Cause(ctx)
}

// dialNow ends the wait before the next attempt.
func (l *link) dialNow() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.current == nil {
		select {
		case l.dialSignal <- struct{}{}:
		default:
		}
	}
}

// set stores the current connection (nil if there is none), and whether the last attempt to connect was refused. It
// calls Config.Link if that changes anything.
func (l *link) set(s *session, refused bool) {
	l.mu.Lock()
	changed := s != l.current || refused != l.refused
	if l.current != nil {
		l.heard = l.current.lastHeard()
	}
	if s == nil && l.current != nil {
		l.up = make(chan struct{})
	}
	if s != nil {
		close(l.up)
	}
	l.current = s
	l.refused = refused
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
		s.Heard = l.current.lastHeard()
	}
	return s
}

// session returns the current connection, or nil if there is none. If
// wait is true, it waits for one until ctx ends or the link is forgotten.
func (l *link) session(ctx context.Context, wait bool) (*session, error) {
	for {
		l.mu.Lock()
		s := l.current
		up := l.up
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
