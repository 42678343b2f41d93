package raft

import (
	"errors"
	"fmt"
	"sync"

	hraft "github.com/hashicorp/raft"
)

// waiter receives the result of a future, on the resolver's goroutine.
type waiter interface {
	resolved(f hraft.Future, err error)
}

// resolver waits for the futures of one run of raft, one after the other, in the order in which
// they were submitted. No other goroutine waits for them. raft never resolves a future that it
// still holds when it shuts down, so a run is shut down only after its resolver is idle.
//
// Its goroutine runs only while there are futures, because most groups of a node are idle.
type resolver struct {
	watch waiter // also gets every result

	mu      sync.Mutex
	queue   []resolution
	taken   []resolution // the part of the queue that the goroutine works on
	running bool
	closed  bool
	idle    *sync.Cond // uses mu; signalled when the goroutine ends
}

type resolution struct {
	future hraft.Future
	waiter waiter
}

func newResolver(watch waiter) *resolver {
	r := &resolver{watch: watch}
	r.idle = sync.NewCond(&r.mu)
	return r
}

// add adds a future to the queue. It never blocks. After close, nobody waits for the future.
func (r *resolver) add(f hraft.Future, w waiter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return
	}
	r.queue = append(r.queue, resolution{future: f, waiter: w})
	if !r.running {
		r.running = true
		go r.run()
	}
}

// run resolves futures until the queue is empty.
func (r *resolver) run() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.queue) > 0 {
		r.taken, r.queue = r.queue, r.taken[:0]
		r.mu.Unlock()
		for _, t := range r.taken {
			err := t.future.Error()
			t.waiter.resolved(t.future, err)
			r.watch.resolved(t.future, err)
		}
		clear(r.taken)
		r.mu.Lock()
	}
	r.running = false
	r.idle.Broadcast()
}

// drain waits until all futures are resolved, including those that their waiters add.
func (r *resolver) drain() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.running {
		r.idle.Wait()
	}
}

// close takes no more futures, and waits until all others are resolved.
func (r *resolver) close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.drain()
}

// notAppended reports whether err proves that raft never put the entry
// into its log. raft 1.7.3 returns these errors only before dispatchLogs.
func notAppended(err error) bool {
	return errors.Is(err, hraft.ErrNotLeader) ||
		errors.Is(err, hraft.ErrLeadershipTransferInProgress) ||
		errors.Is(err, hraft.ErrEnqueueTimeout)
}

// outcome converts the error of a future into an error of this package.
func (g *Group) outcome(err error) error {
	switch {
	case err == nil:
		return nil
	case notAppended(err):
		return g.notLeader()
	case errors.Is(err, hraft.ErrLeadershipLost):
		return ErrUnknownOutcome
	default: // a failed write, or a shutdown between commit and apply
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
}
