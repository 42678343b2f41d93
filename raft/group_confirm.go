package raft

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// Confirm returns when this replica has applied everything that was acknowledged before the call. It works on any replica. The leader
// proves with a barrier that it still leads, and returns up to which index the log must be applied. Concurrent calls share one barrier. The
// only voter of a group needs none. While no leader can be reached, Confirm waits until ctx ends or the replica is cut off.
//
// Errors: that of ctx, together with the reason why the leader could not answer; ErrNotLeader; ErrClosed; ErrFailed.
func (g *Group) Confirm(ctx context.Context) error { return g.confirm(ctx, g.CutOff) }

// confirm is Confirm. It stops waiting for a leader when giveUp returns true.
func (g *Group) confirm(ctx context.Context, giveUp func() bool) error {
	var applied storage.Index
	again := func(error) bool { return ctx.Err() == nil && g.ctx.Err() == nil }
	err := g.atLeader(ctx, again, giveUp, func(leader ServerID) (err error) {
		if leader == g.cfg.Server {
			applied, err = g.confirmHere(ctx)
			return err
		}
		var answer ConfirmResponse
		err = g.call(ctx, leader, &ConfirmRequest{}, &answer, nil)
		applied = answer.Applied
		return err
	})
	if err != nil {
		if g.ctx.Err() != nil {
			return context.Cause(g.ctx)
		}
		return err
	}
	return g.waitApplied(ctx, applied)
}

// confirmHere handles Confirm on the leader. Everything that was acknowledged before the call is in the log up to the returned index.
func (g *Group) confirmHere(ctx context.Context) (storage.Index, error) {
	r := g.current()
	if r == nil {
		return 0, ErrClosed
	}
	if g.IsLeader() && onlyVoter(r.raft.GetConfiguration().Configuration(), g.cfg.Server) {
		return g.Applied(), nil // everything acknowledged is applied
	}
	b, err := g.confirms.next(g)
	if err != nil {
		return 0, err
	}
	select {
	case <-b.done:
		return b.applied, b.err
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// confirms shares barriers between concurrent calls of Confirm. A barrier that is already running may have begun before the last
// acknowledgement, so a new call waits for the next barrier.
type confirms struct {
	mu      sync.Mutex
	waiting *sharedBarrier // a barrier that has not begun; nil if no call waits for one
	running bool
}

type sharedBarrier struct {
	done    chan struct{}
	applied storage.Index
	err     error
}

// next returns a barrier that has not begun yet.
func (c *confirms) next(g *Group) (*sharedBarrier, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting == nil {
		c.waiting = &sharedBarrier{done: make(chan struct{})}
	}
	b := c.waiting
	if !c.running {
		if !g.goBackground(func() { c.run(g) }) {
			return nil, ErrClosed
		}
		c.running = true
	}
	return b, nil
}

// run runs barriers as long as calls wait for one.
func (c *confirms) run(g *Group) {
	for {
		c.mu.Lock()
		b := c.waiting
		c.waiting, c.running = nil, b != nil
		c.mu.Unlock()
		if b == nil {
			return
		}
		b.err = g.Barrier(g.ctx)
		b.applied = g.Applied()
		close(b.done)
	}
}

// progress holds the index of the last applied entry, and the calls that wait for a higher one.
type progress struct {
	atomic.Uint64
	awaited atomic.Int32 // len(waiting)
	mu      sync.Mutex
	waiting map[*appliedWaiter]struct{}
}

type appliedWaiter struct {
	index uint64
	done  chan struct{}
}

// reach sets the index and wakes the calls that waited for it.
func (p *progress) reach(index uint64) {
	p.Store(index)
	if p.awaited.Load() == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for w := range p.waiting {
		if w.index <= index {
			p.removeLocked(w)
			close(w.done)
		}
	}
}

func (p *progress) removeLocked(w *appliedWaiter) {
	if _, ok := p.waiting[w]; ok {
		delete(p.waiting, w)
		p.awaited.Add(-1)
	}
}

// waitApplied waits until this replica has applied the log up to index.
func (g *Group) waitApplied(ctx context.Context, index storage.Index) error {
	p := &g.fsm.applied
	if p.Load() >= uint64(index) {
		return nil
	}
	w := &appliedWaiter{index: uint64(index), done: make(chan struct{})}
	p.mu.Lock()
	if p.waiting == nil {
		p.waiting = make(map[*appliedWaiter]struct{})
	}
	p.waiting[w] = struct{}{}
	p.awaited.Add(1)
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.removeLocked(w)
	}()
	if p.Load() >= uint64(index) { // the index grew before awaited did
		return nil
	}
	for again := time.Millisecond; !g.nothingToApply(index); again = min(2*again, 50*time.Millisecond) {
		select {
		case <-w.done:
			return nil
		case <-time.After(again):
		case <-ctx.Done():
			return ctx.Err()
		case <-g.ctx.Done():
			return context.Cause(g.ctx)
		}
	}
	return nil
}

// nothingToApply reports whether everything up to index is committed, and all entries that are not applied are raft's own, which are never
// applied. After a restart the leader may count such entries as applied while a follower does not.
func (g *Group) nothingToApply(index storage.Index) bool {
	applied := g.Applied() // read first, because it only grows
	if g.commitIndex() < index {
		return false
	}
	for i := applied + 1; i <= index; i++ {
		h, err := g.cfg.Log.Header(i)
		if err != nil || hraft.LogType(h.Type) == hraft.LogCommand || hraft.LogType(h.Type) == hraft.LogConfiguration {
			return false
		}
	}
	return true
}
