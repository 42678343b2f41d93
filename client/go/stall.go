package client

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// stall is a period in which a partition takes no records: the producer has no session with a leader, or the leader
// refuses its batches for the moment.
//
// The records of stalled partitions must leave memory for those of the others. That matters most in a shared client,
// which runs inside a node for many callers (link.Publisher). There, a caller stops waiting when memory is short, and
// the client drops batches that have waited for longer than link.HoldTime.
type stall struct {
	since time.Time
	over  chan struct{}
}

const (
	// stallCheck is how often a waiting caller of a shared client checks whether there is still room for it.
	stallCheck = 250 * time.Millisecond
	// holdTick is the precision of link.HoldTime.
	holdTick = time.Second
)

func (p *producer) beginStallLocked() {
	if p.stall.Load() != nil {
		return
	}
	s := &stall{since: time.Now(), over: make(chan struct{})}
	p.stall.Store(s)
	if p.c.shared != nil {
		p.c.spawn(func() { p.watchStall(s) })
	}
}

func (p *producer) endStallLocked() {
	if s := p.stall.Load(); s != nil {
		p.stall.Store(nil)
		close(s.over)
		p.c.budget.wake()
	}
}

// publisherOf returns the caller of a shared client, or nil.
func (c *Client) publisherOf(ctx context.Context) *link.Publisher {
	if c.shared == nil {
		return nil
	}
	return link.PublisherOf(ctx)
}

// reserve takes cost bytes of the budget for the given number of records, and waits if it must. from may be nil.
func (p *producer) reserve(ctx context.Context, from *link.Publisher, cost, records int64) error {
	if from != nil && from.Enter != nil {
		if err := from.Enter(p.stream.name, p.partition); err != nil {
			return err
		}
	}
	if !p.attached.Load() && !p.hasRoomIfStalled(from, cost, p.c.budget.limitFor(cost, records)) {
		// Only an attempt shows whether the partition has a leader.
		p.mu.Lock()
		if p.closed == nil && p.session == nil && !p.opening {
			p.startLocked() // append reports a failure
		}
		p.mu.Unlock()
	}
	// While the partition is stalled and memory is short, a caller of a shared client waits, but only for its Patience.
	for s := p.stallWithoutMemory(from, cost); s != nil; s = p.stallWithoutMemory(from, cost) {
		if time.Since(s.since) >= from.Patience {
			return p.noRoom()
		}
		select {
		case <-s.over:
		case <-time.After(stallCheck):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return p.c.budget.acquire(ctx, p, cost, records)
}

// stallWithoutMemory returns the partition's stall if it is stalled and there is no memory for cost more bytes of the caller
// from. Otherwise, and if from is nil, it returns nil.
func (p *producer) stallWithoutMemory(from *link.Publisher, cost int64) *stall {
	s := p.stall.Load()
	if s == nil || from == nil || p.hasRoomIfStalled(from, cost, p.c.budget.limit) {
		return nil
	}
	return s
}

func (p *producer) hasRoomIfStalled(from *link.Publisher, cost, limit int64) bool {
	publisherHasRoom := from == nil || from.HasRoom()
	return publisherHasRoom && p.c.budget.fitsUnreserved(cost, limit)
}

func (p *producer) noRoom() *Error {
	about := About{Stream: p.stream.name, Partition: p.partition, HasPartition: true}
	return &Error{
		Code:       wire.CodeOverloaded,
		About:      about,
		Retriable:  true,
		Transient:  true,
		RetryAfter: time.Second,
		Message: fmt.Sprintf(
			"partition %d of stream %s takes no records at the moment, and this node has no memory for more that wait: "+
				"try again later; `tidewire why` names the cause", p.partition, p.stream.name),
	}
}

// watchStall runs during a stall in a shared client, and frees memory once a second.
func (p *producer) watchStall(s *stall) {
	tick := time.NewTicker(holdTick)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			p.c.budget.wake() // a long stall lifts the rate limit; see outageAfter
			p.endWaitingCalls()
			p.dropOverdue()
		case <-s.over:
			return
		case <-p.c.ctx.Done():
			return
		}
	}
}

// mustStopWaiting reports whether a caller must stop waiting for its acks: memory is short, and the stall has outlasted its
// Patience.
func (p *producer) mustStopWaiting(from *link.Publisher) bool {
	s := p.stallWithoutMemory(from, 0)
	return s != nil && time.Since(s.since) >= from.Patience
}

// endWaitingCalls ends the requests of the callers that must stop waiting (mustStopWaiting). The node has accepted
// their records before it knew of the stall.
func (p *producer) endWaitingCalls() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range p.queue.len() {
		b := p.queue.at(i)
		for _, from := range b.publishers {
			if !b.finished && from.End != nil && p.mustStopWaiting(from) {
				from.End(mayBeStored(p.noRoom()))
			}
		}
	}
}

// mayBeStored turns an error into an ErrUnknownOutcome, for records that were already taken.
func mayBeStored(why *Error) *Error {
	return &Error{Code: wire.CodeUnknownOutcome, Message: "records without an ack may still be stored; " + why.Message}
}

// dropOverdue ages the waiting batches by holdTick. It fails those above link.HoldTime whose callers have all left or
// lack memory.
func (p *producer) dropOverdue() {
	p.mu.Lock()
	defer p.mu.Unlock()
	heldBack := p.paused && p.inFlight == 0
	sending := p.session != nil && !heldBack
	if sending || p.closed != nil {
		return
	}
	if p.building() { // later records get their own deadline
		p.sealLocked()
	}
	wanted := func(from *link.Publisher) bool { return !from.Left.Load() && from.HasRoom() }
	for i := range p.queue.len() {
		b := p.queue.at(i)
		b.stalledFor += holdTick
		overdue := !b.finished && b.stalledFor > link.HoldTime
		if !overdue || len(b.publishers) == 0 || slices.ContainsFunc(b.publishers, wanted) {
			continue
		}
		why := fmt.Sprintf("partition %d of stream %s has taken no records for %s",
			p.partition, p.stream.name, link.HoldTime)
		err := &Error{
			Code:      wire.CodeNotLeader,
			Retriable: true,
			Transient: true,
			Message:   why + ", so the node has dropped this one: publish it again",
		}
		if b.maybeStored {
			err = &Error{
				Code:    wire.CodeUnknownOutcome,
				Message: why + ", and the node does not know whether this one is stored",
			}
		}
		count := p.c.shared.Dropped
		if records := b.unreported(); count != nil && records > 0 {
			count(p.stream.id, records, why)
		}
		// The dropped batch leaves a gap in the sequences, which the next batch declares (conditionsLocked).
		p.gaps = true
		b.buf = nil  // an outbox may still use the bytes
		b.number = 0 // its callbacks free memory, and must not wait for an earlier batch that stays
		p.finishLocked(b, Ack{}, err)
	}
	p.compactLocked()
}

// addPublisher notes for whom the batch has a record. from may be nil.
func (b *batch) addPublisher(from *link.Publisher) {
	if from == nil {
		return
	}
	if len(b.publishers) == 0 || b.publishers[len(b.publishers)-1] != from {
		b.publishers = append(b.publishers, from)
	}
}
