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
// remote client yet. An idle reader holds none. It implements link.Memory: the Go client inside the node calls Take for
// each frame that arrives, and Release when the frame is used up.
//
// What happens when the remote client's share of the budget is used up depends on the kind of reader:
//
//   - A subscription pauses, and waits in Await with the client's other subscriptions. While some wait, one that holds
//     memory drops its records after timeSlice (errReopen), and reads them again later.
//   - A member of a consumer group or queue cannot pause. It has a larger share, and beyond that its call ends.
type prefetch struct {
	service  *Service
	ctx      context.Context
	queue    *waitQueue
	isMember bool            // the reader is a member of a consumer group or queue, not a subscription
	frames   *memory.Account // for the frames from the nodes
	unsent   *memory.Account // for the records in the feed
	streams  *streamTracker

	mu            sync.Mutex  // guards the fields below
	held          int64       // bytes of the frames that have arrived
	large         int64       // the part of held that is in large frames
	largestWindow int64       // the largest flow-control window that mayGrowWindow has allowed
	reservation   *time.Timer // not nil while Await has reserved memory for the next frame; the timer ends the reservation
	heldSince     time.Time   // when held last rose above 0
}

const (
	// unqueuedBytes is how much a subscription may hold without waiting its turn.
	unqueuedBytes = 8 << 10
	// maxMemberCharge caps the bytes for which a member is charged, apart from its large frames. Each node can send a
	// frame beyond the window, and an older node one for each partition, so without the cap a member might never fit.
	maxMemberCharge = 2 * window
	// timeSlice is how long a subscription keeps its records while others wait. It reads them again later.
	timeSlice = time.Second
)

// errReopen makes a subscription close, which frees its prefetched records, and then open again at the same position.
var errReopen = errors.New("the subscription drops what it has read ahead")

var errNoRoom = &wire.Error{
	Code:       wire.CodeOverloaded,
	Bits:       wire.ErrorRetriable,
	RetryAfter: time.Second,
	Message:    "this node has no memory left for the records of this client's readers: try again, or raise memory.limit",
}

var errSlowReader = &wire.Error{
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
	readers int // guarded by waitQueues.mu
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
	queue := all.byName[name]
	if queue == nil {
		queue = &waitQueue{turn: make(chan struct{}, 1)}
		all.byName[name] = queue
	}
	queue.readers += readers
	if queue.readers == 0 {
		delete(all.byName, name)
	}
	return queue
}

func (s *Service) newPrefetch(ctx context.Context, r *logv1.ConsumeStreamRequest) *prefetch {
	return &prefetch{
		service:  s,
		ctx:      ctx,
		queue:    s.waitQueues.addReaders(calls.Caller(ctx).Name, 1),
		isMember: r.Consumer != "" || r.Queue != "",
		frames:   account(ctx, &s.env.Memory.Prefetch),
		unsent:   account(ctx, &s.env.Memory.Prefetch),
	}
}

func (p *prefetch) close() {
	p.frames.Close()
	p.unsent.Close()
	p.service.waitQueues.addReaders(calls.Caller(p.ctx).Name, -1)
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
	p.largestWindow = max(p.largestWindow, size)
	return true
}

// Take implements link.Memory. It charges a frame that has arrived, or returns an error if there is no room for it.
func (p *prefetch) Take(bytes int64) (err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	large := p.large + largePart(bytes)
	more := p.charged(p.held+bytes, large) - p.frames.Held()
	holdsLittle := p.held+bytes <= unqueuedBytes
	switch {
	case p.reservation != nil: // a paused subscription continues, with the memory that Await has reserved
		p.reservation.Stop()
		p.streams.refresh() // report the deletions during the pause; from now on, the nodes report them again
		p.frames.Add(more)
	case p.isMember:
		// A member cannot pause, so it is refused only if the frame raises its charge above a small amount and the
		// budget has no room. errNoRoom ends its call.
		if more == 0 || holdsLittle || p.frames.HasRoom() {
			p.frames.Add(more)
		} else {
			err = errNoRoom
		}
	case !holdsLittle && p.queue.waiting.Load() > 0:
		// Other subscriptions of this client wait for memory, and this one must not overtake them. It pauses too.
		err = errNoRoom
	default:
		err = p.frames.TakeShare(more)
	}
	if err == nil {
		if p.held == 0 {
			p.heldSince = time.Now()
		}
		p.held += bytes
		p.large = large
		p.reservation = nil
	}
	return err
}

// charged returns how many of the held bytes count against the budget; see maxMemberCharge.
func (p *prefetch) charged(held, large int64) int64 {
	if p.isMember {
		return large + min(held-large, max(maxMemberCharge, p.largestWindow))
	}
	return held
}

// largePart returns the size of a frame if it is a large one, and otherwise 0. The size includes room for the frame's
// largest batch after decompression.
func largePart(frame int64) int64 {
	if frame < memory.LargeBytes+wire.MaxBatch {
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

// Await implements link.Memory. It waits for the turn of a paused subscription, and then reserves memory for its next
// frame. It gives up after three slow-consumer timeouts at the head of the queue: by then, slow readers have released
// their memory.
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
	// Reserve a whole window, because more records may have been stored meanwhile.
	if err := p.frames.AwaitShare(ctx, max(bytes, window)); err != nil {
		return err
	}
	p.streams.refresh()
	p.mu.Lock()
	defer p.mu.Unlock()
	// The reservation expires, because no frame comes if the records were deleted meanwhile.
	var expiry *time.Timer
	expiry = time.AfterFunc(p.service.env.Config().SlowConsumerTimeout, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.reservation == expiry {
			// No frame has used the reservation, and no later Await has replaced it.
			p.reservation = nil
			p.frames.Set(p.held)
			p.streams.refresh()
		}
	})
	p.reservation = expiry
	return nil
}

// awaitClient waits until the remote client has taken records from the feed, which taken signals.
//
// Errors: errReopen if a subscription has to free its memory; errSlowReader if a member has to; the cause of ctx.
func (p *prefetch) awaitClient(ctx context.Context, taken <-chan struct{}) error {
	began := time.Now()
	for {
		p.mu.Lock()
		blocksOthers := p.queue.waiting.Load() > 0 && p.held > unqueuedBytes && time.Since(p.heldSince) >= timeSlice
		p.mu.Unlock()
		// A stalled subscription yields even if it blocks nobody, because its records may expire or be erased meanwhile.
		stalled := time.Since(began) >= p.service.env.Config().SlowConsumerTimeout
		if (blocksOthers || stalled) && !p.isMember {
			return errReopen
		}
		if blocksOthers && stalled {
			// A member cannot pause, so ending its call is the only way to free its memory. That needs both reasons.
			return errSlowReader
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
