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

// prefetch accounts for the memory of one reader's records that have arrived from the nodes, but are not sent to the
// client yet. It implements link.Memory. An idle reader holds none.
//
// If a client's share of the budget is used up, its subscriptions pause, and take turns. A member of a consumer
// group or queue cannot pause. It has a larger share, and beyond that its call ends.
type prefetch struct {
	service        *Service
	ctx            context.Context
	queue          *waitQueue
	member         bool
	frames, unsent *memory.Account
	streams        *streamTracker

	mu      sync.Mutex  // guards the fields below
	held    int64       // bytes of the frames that have arrived
	large   int64       // the part of held that is in large frames
	grown   int64       // the largest window
	prepaid *time.Timer // not nil while Await has reserved memory for the next frame; the timer ends the reservation
	since   time.Time   // when held last rose above 0
}

const (
	// unqueuedBytes is how much a subscription may hold without waiting its turn.
	unqueuedBytes = 8 << 10
	// memberBytes caps what a member is charged, apart from its large frames. Each node can send a frame beyond the
	// window, and an older node one for each partition, so without the cap a member might never fit.
	memberBytes = 2 * window
	// timeSlice is how long a subscription keeps its records while others wait. It reads them again later.
	timeSlice = time.Second
)

var errYield = errors.New("the subscription drops what it has read ahead")

var errNoRoom = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: time.Second,
	Message:    "this node has no memory left for the records of this client's readers: try again, or raise memory.limit",
}

var errSlow = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: time.Second,
	Message: "this reader has taken no record within timeouts.slow-consumer, and other readers wait for its memory: " +
		"continue at its last position, or raise memory.limit",
}

// waitQueue is where the paused subscriptions of one client wait.
type waitQueue struct {
	turn    chan struct{} // a semaphore, held by the first in the queue while it waits for memory
	waiting atomic.Int64
	readers int // guarded by lines.mu
}

// waitQueues has the queue of each client that has readers.
type waitQueues struct {
	mu     sync.Mutex
	byName map[string]*waitQueue
}

// addReaders changes the number of a client's readers, and returns its queue. A queue without readers is removed.
func (all *waitQueues) addReaders(name string, readers int) *waitQueue {
	all.mu.Lock()
	defer all.mu.Unlock()
	l := all.byName[name]
	if l == nil {
		l = &waitQueue{turn: make(chan struct{}, 1)}
		all.byName[name] = l
	}
	l.readers += readers
	if l.readers == 0 {
		delete(all.byName, name)
	}
	return l
}

func (s *Service) newPrefetch(ctx context.Context, r *logv1.ConsumeStreamRequest) *prefetch {
	return &prefetch{
		service: s,
		ctx:     ctx,
		queue:   s.lines.addReaders(calls.Caller(ctx).Name, 1),
		member:  r.Consumer != "" || r.Queue != "",
		frames:  account(ctx, &s.env.Memory.Prefetch),
		unsent:  account(ctx, &s.env.Memory.Prefetch),
	}
}

func (p *prefetch) close() {
	p.frames.Close()
	p.unsent.Close()
	p.service.lines.addReaders(calls.Caller(p.ctx).Name, -1)
}

// mayGrowWindow reports whether the window for a distant node may grow to size, which it may while the budget has
// memory to spare. It is a link.Room.
func (p *prefetch) mayGrowWindow(size int64) bool {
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
	switch more := p.charged(p.held+bytes, large) - p.frames.Held(); {
	case p.prepaid != nil:
		p.prepaid.Stop()
		p.streams.refresh() // from now on, the nodes send their notices again
		p.frames.Add(more)
	case p.member:
		if more == 0 || p.held+bytes <= unqueuedBytes || p.frames.HasRoom() {
			p.frames.Add(more)
		} else {
			err = errNoRoom
		}
	case p.held+bytes > unqueuedBytes && p.queue.waiting.Load() > 0:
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

// charged returns how many of the held bytes count against the budget; see memberBytes.
func (p *prefetch) charged(held, large int64) int64 {
	if p.member {
		return large + min(held-large, max(memberBytes, p.grown))
	}
	return held
}

// largePart returns the size of a frame if it is a large one, and otherwise 0.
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
	p.held -= bytes
	p.large -= largePart(bytes)
	p.frames.Set(p.charged(p.held, p.large))
}

// Await implements link.Memory. The first in line gives up if slow readers have had time to end, and there is still no
// room.
func (p *prefetch) Await(bytes int64) error {
	p.queue.waiting.Add(1)
	defer p.queue.waiting.Add(-1)
	select {
	case p.queue.turn <- struct{}{}:
		defer func() { <-p.queue.turn }()
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
	ctx, cancel := context.WithTimeout(p.ctx, 3*p.service.env.Config().SlowConsumerTimeout)
	defer cancel()
	if err := p.frames.AwaitShare(ctx, max(bytes, window)); err != nil { // more records may have come meanwhile
		return err
	}
	p.streams.refresh()
	p.mu.Lock()
	defer p.mu.Unlock()
	var expiry *time.Timer
	expiry = time.AfterFunc(p.service.env.Config().SlowConsumerTimeout, func() { // the records may be gone
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.prepaid == expiry {
			p.prepaid = nil
			p.frames.Set(p.held)
			p.streams.refresh()
		}
	})
	p.prepaid = expiry
	return nil
}

// awaitClient waits until the client has taken records. Errors: errYield, errSlow, and that of ctx.
func (p *prefetch) awaitClient(ctx context.Context, taken <-chan struct{}) error {
	began := time.Now()
	for {
		p.mu.Lock()
		blocksOthers := p.queue.waiting.Load() > 0 && p.held > unqueuedBytes && time.Since(p.since) >= timeSlice
		p.mu.Unlock()
		// the records may expire or be erased meanwhile
		stalled := time.Since(began) >= p.service.env.Config().SlowConsumerTimeout
		if (blocksOthers || stalled) && !p.member {
			return errYield
		} else if blocksOthers && stalled {
			return errSlow
		}
		select {
		case <-taken:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(timeSlice):
		}
	}
}
