package raft

import (
	"context"
	"fmt"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// Propose replicates data and applies it on every replica. data must not be empty, and the caller must not change it
// afterwards. While there are too many proposals in progress, Propose waits until ctx ends, so do not call it on an
// event loop.
func (g *Group) Propose(ctx context.Context, data []byte) Future {
	if len(data) == 0 || len(data) > storage.MaxPayloadBytes {
		return failedProposal(fmt.Errorf("%w: a proposal of %d bytes", ErrTooLarge, len(data)))
	}
	select {
	case g.slots <- struct{}{}:
	case <-ctx.Done():
		return failedProposal(ctx.Err())
	}
	p := &proposal{group: g, done: make(chan struct{})}
	if err := g.submit(data, p); err != nil {
		<-g.slots
		return failedProposal(err)
	}
	return p
}

// Barrier waits until everything that is committed so far is applied here. It works only on the leader.
func (g *Group) Barrier(ctx context.Context) error {
	select {
	case g.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	p := &proposal{group: g, done: make(chan struct{})}
	if err := g.submitBarrier(p); err != nil {
		<-g.slots
		return err
	}
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// submit gives data to raft and w to the resolver. It never blocks. So it may be
// called on an event loop, or while holding a lock that the state machine takes.
//
// Proof, for raft 1.7.3: ApplyLog sends to applyCh in a select without timeout. With BatchApplyCh, that channel has
// MaxAppendEntries places (NewRaft). Each taken place belongs to a future that raft's main goroutine has not received,
// so its entry is not written. There are at most this many such futures: MaxAppendEntries-reservedSlots of Propose and
// Barrier (they hold a slot of g.slots until they are resolved); MaxInFlight of a partition (it submits more only while
// all of its entries are written); and one barrier of a new leadership. That is less than MaxAppendEntries, so a place
// is free. The rest of ApplyLog only counts a metric.
func (g *Group) submit(data []byte, w waiter) error {
	return g.submitFuture(w, func(r *hraft.Raft) hraft.Future { return r.ApplyLog(hraft.Log{Data: data}, 0) })
}

func (g *Group) submitBarrier(w waiter) error {
	return g.submitFuture(w, func(r *hraft.Raft) hraft.Future { return r.Barrier(0) })
}

// submitFuture calls submit, and gives the resulting future to the resolver. It holds mu, so the resolver gets the
// futures in the order in which raft gets the entries.
func (g *Group) submitFuture(w waiter, submit func(*hraft.Raft) hraft.Future) error {
	if err := g.Failed(); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return ErrClosed
	}
	if g.run == nil || g.run.closing {
		return &NotLeaderError{Group: g.cfg.ID}
	}
	g.run.resolver.add(submit(g.run.raft), w)
	return nil
}

// Future is the result of a proposal that is in progress.
type Future interface {
	// Wait waits until the entry is committed and applied here, and returns the result of the state machine's Apply.
	//
	// Errors: ErrNotLeader (the entry was never written), ErrUnknownOutcome, ErrFailed, ErrClosed.
	Wait() (any, error)
	// Done returns a channel that is closed when Wait no longer blocks.
	Done() <-chan struct{}
}

// proposal is the Future that Propose returns.
type proposal struct {
	group *Group
	done  chan struct{}
	value any
	err   error
}

func (p *proposal) Wait() (any, error) {
	<-p.done
	return p.value, p.err
}

func (p *proposal) Done() <-chan struct{} { return p.done }

func (p *proposal) resolved(f hraft.Future, err error) {
	p.err = p.group.outcome(err)
	if p.err == nil {
		// The entry is committed. But if the group has failed, it was not applied here, and nothing may be acknowledged.
		p.err = p.group.Failed()
	}
	if apply, ok := f.(hraft.ApplyFuture); ok && p.err == nil {
		p.value = apply.Response()
	}
	<-p.group.slots
	close(p.done)
}

// failedProposal returns a Future that has already failed with err.
func failedProposal(err error) Future {
	p := &proposal{done: make(chan struct{}), err: err}
	close(p.done)
	return p
}
