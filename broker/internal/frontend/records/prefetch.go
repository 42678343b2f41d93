package records

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// prefetch counts the records that have arrived for one reader, and are not sent (link.Memory). An idle reader has none.
//
// If a client's share of the budget is used up, its subscriptions pause, and take turns. A member of a consumer
// group or queue cannot pause. It has a larger share, and beyond that its call ends.
type prefetch struct {
	service        *Service
	ctx            context.Context
	line           *line
	member         bool
	frames, unsent *memory.Account
	streams        *streams

	mu      sync.Mutex  // guards the fields below
	held    int64       // by frames
	large   int64       // of held, by large frames
	grown   int64       // the largest window
	prepaid *time.Timer // frames has room for the next one, until the timer fires; nil: it has not
	since   time.Time   // from when on it has held frames
}

const (
	// littleBytes is how much a subscription may hold without waiting its turn.
	littleBytes = 8 << 10
	// memberBytes is with how much a member counts at most, besides its large frames. Each node can send a frame beyond the window, and an older
	// node one for each partition, so a member might never fit otherwise.
	memberBytes = 2 * window
	// turn is how long a subscription keeps its records while others wait. It reads them again later.
	turn = time.Second
)

var errTurnOver = errors.New("the subscription drops what it has read ahead")

var errNoRoom = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
	Message: "this node has no memory left for the records of this client's readers: try again, or raise memory.limit"}

var errSlow = &wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable, RetryAfter: time.Second,
	Message: "this reader has taken no record within timeouts.slow-consumer, and other readers wait for its memory: " +
		"continue at its last position, or raise memory.limit"}

// line is where the paused subscriptions of one client wait.
type line struct {
	turn    chan struct{} // has an item for the one that waits for memory
	waiting atomic.Int64
	readers int // guarded by lines.mu
}

type lines struct {
	mu     sync.Mutex
	byName map[string]*line
}

// count adds readers to the line of a client, and returns the line.
func (all *lines) count(name string, readers int) *line {
	all.mu.Lock()
	defer all.mu.Unlock()
	l := all.byName[name]
	if l == nil {
		l = &line{turn: make(chan struct{}, 1)}
		all.byName[name] = l
	}
	l.readers += readers
	if l.readers == 0 {
		delete(all.byName, name)
	}
	return l
}

func (s *Service) newPrefetch(ctx context.Context, r *logv1.ConsumeStreamRequest) *prefetch {
	return &prefetch{service: s, ctx: ctx, line: s.lines.count(calls.Caller(ctx).Name, 1), member: r.Consumer != "" || r.Queue != "",
		frames: account(ctx, &s.env.Memory.Prefetch), unsent: account(ctx, &s.env.Memory.Prefetch)}
}

func (p *prefetch) close() {
	p.frames.Close()
	p.unsent.Close()
	p.service.lines.count(calls.Caller(p.ctx).Name, -1)
}

// room lets the window grow for a distant node, while the budget has memory to spare (link.Room).
func (p *prefetch) room(size int64) bool {
	b := &p.service.env.Memory.Prefetch
	p.mu.Lock()
	defer p.mu.Unlock()
	if b.Free()+p.frames.Held()-size < b.Largest() {
		return false
	}
	p.grown = max(p.grown, size)
	return true
}

// Take implements link.Memory.
func (p *prefetch) Take(bytes int64) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	large := p.large + largePart(bytes)
	switch more := p.counted(p.held+bytes, large) - p.frames.Held(); {
	case p.prepaid != nil:
		p.prepaid.Stop()
		p.streams.look() // from now on, the nodes send their notices again
		p.frames.Add(more)
	case p.member:
		if err = errNoRoom; more == 0 || p.held+bytes <= littleBytes || p.frames.HasRoom() {
			p.frames.Add(more)
			err = nil
		}
	case p.held+bytes > littleBytes && p.line.waiting.Load() > 0:
		err = errNoRoom
	default:
		err = p.frames.TakeShare(more)
	}
	if err == nil {
		if p.held == 0 {
			p.since = time.Now()
		}
		p.held += bytes
		p.large = large
		p.prepaid = nil
	}
	return err
}

func (p *prefetch) counted(held, large int64) int64 {
	if p.member {
		return large + min(held-large, max(memberBytes, p.grown))
	}
	return held
}

func largePart(frame int64) int64 {
	if frame < memory.LargeBytes+wire.MaxBatch { // with its largest batch after decompression
		return 0
	}
	return frame
}

// Release implements link.Memory.
func (p *prefetch) Release(bytes int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held, p.large = p.held-bytes, p.large-largePart(bytes)
	p.frames.Set(p.counted(p.held, p.large))
}

// Await implements link.Memory. The first in line gives up if slow readers have had time to end, and there is still no room.
func (p *prefetch) Await(bytes int64) error {
	p.line.waiting.Add(1)
	defer p.line.waiting.Add(-1)
	select {
	case p.line.turn <- struct{}{}:
		defer func() { <-p.line.turn }()
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
	ctx, cancel := context.WithTimeout(p.ctx, 3*p.service.env.Config().SlowConsumerTimeout)
	defer cancel()
	if err := p.frames.AwaitShare(ctx, max(bytes, window)); err != nil { // more records may have come meanwhile
		return err
	}
	p.streams.look()
	p.mu.Lock()
	defer p.mu.Unlock()
	var expiry *time.Timer
	expiry = time.AfterFunc(p.service.env.Config().SlowConsumerTimeout, func() { // the records may be gone
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.prepaid == expiry {
			p.prepaid = nil
			p.frames.Set(p.held)
			p.streams.look()
		}
	})
	p.prepaid = expiry
	return nil
}

// awaitClient waits until the client has taken records. Errors: errTurnOver, errSlow, and that of ctx.
func (p *prefetch) awaitClient(ctx context.Context, taken <-chan struct{}) error {
	for began := time.Now(); ; {
		p.mu.Lock()
		blocks := p.line.waiting.Load() > 0 && p.held > littleBytes && time.Since(p.since) >= turn
		p.mu.Unlock()
		stalled := time.Since(began) >= p.service.env.Config().SlowConsumerTimeout // the records may expire or be erased meanwhile
		if (blocks || stalled) && !p.member {
			return errTurnOver
		} else if blocks && stalled {
			return errSlow
		}
		select {
		case <-taken:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(turn):
		}
	}
}
