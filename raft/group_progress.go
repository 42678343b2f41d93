package raft

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/storage"
)

// progress holds the index of the last applied entry, and the calls that wait for a higher one.
type progress struct {
	atomic.Uint64
	awaited atomic.Int32 // len(waiting), so that advance needs no lock while nobody waits
	mu      sync.Mutex
	waiting map[*appliedWaiter]struct{}
}

type appliedWaiter struct {
	index uint64
	done  chan struct{}
}

// advance sets the applied index, and wakes the calls that waited for it.
func (p *progress) advance(index uint64) {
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

// waitApplied waits until this replica has applied the log up to index. If giveUp returns true first, the error is
// ErrNotLeader.
func (g *Group) waitApplied(ctx context.Context, index storage.Index, giveUp func() bool) error {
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
	if p.Load() >= uint64(index) { // advance may have run before it could see this waiter
		return nil
	}
	pauses := backoff.Pauses{First: time.Millisecond, Limit: 50 * time.Millisecond}
	for !g.nothingToApply(index) {
		select {
		case <-w.done:
			return nil
		case <-time.After(pauses.Next()):
			if giveUp() {
				return g.notLeader()
			}
		case <-ctx.Done():
			return ctx.Err()
		case <-g.ctx.Done():
			return context.Cause(g.ctx)
		}
	}
	return nil
}

// nothingToApply reports whether everything up to index is committed, and all entries that are not applied are raft's
// own, which are never applied. After a restart the leader may count such entries as applied while a follower does not.
func (g *Group) nothingToApply(index storage.Index) bool {
	applied := max(g.Applied(), g.cfg.Log.Bounds().First-1) // read first, because it only grows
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
