package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"
)

// PartitionID names a partition.
type PartitionID struct {
	Stream    string
	Partition uint32
}

// String returns the stream and the number, for example orders/3.
func (id PartitionID) String() string { return fmt.Sprintf("%s/%d", id.Stream, id.Partition) }

func (id PartitionID) compare(other PartitionID) int {
	return cmp.Or(cmp.Compare(id.Stream, other.Stream), cmp.Compare(id.Partition, other.Partition))
}

// RebalanceFunc is a callback for partitions that a member gets or loses.
//
// It runs inside All, Each or EachBatch, between two records or batches. So it needs no lock for data that it shares
// with the handler, and it waits while no iteration runs. It may commit, pause and resume. Each partition moves on its
// own, so one rebalance can cause several calls.
//
// An error ends the iteration, and the next iteration repeats the call, unless the partitions were lost. The client
// ignores ErrNotHeld, which only says that some records are redelivered.
type RebalanceFunc func(ctx context.Context, c *Consumer, partitions []PartitionID) error

// OnAssigned calls f with newly assigned partitions, before their first record.
func OnAssigned(f RebalanceFunc) ConsumerOption {
	return consumerFunc(func(c *consumeConfig) { c.rebalance.assigned = f })
}

// OnRevoked calls f before the member hands partitions over, after their last record. The member still owns them, so f
// can store results and commit. Records that are uncommitted after f are redelivered. The node waits for at most the
// RebalanceTimeout.
//
// Consumer.Close calls f too, if the iteration has returned. There, CommitAll leaves out the record at which a loop ended.
func OnRevoked(f RebalanceFunc) ConsumerOption {
	return consumerFunc(func(c *consumeConfig) { c.rebalance.revoked = f })
}

// OnLost calls f with partitions that the member has lost without a handover, for example after a seek or an outage.
// Another member may have them already, and a commit fails. Default: the function of OnRevoked.
func OnLost(f RebalanceFunc) ConsumerOption {
	return consumerFunc(func(c *consumeConfig) { c.rebalance.lost = f })
}

type rebalanceFuncs struct{ assigned, revoked, lost RebalanceFunc }

// rebalance tells the application how its assignment changes.
type rebalance struct {
	rebalanceFuncs
	changed atomic.Bool // the assignment may have changed since reportChanges last ran

	// reported has the partitions that the callbacks know as assigned, each with its assignmentSeq at that time. It is
	// empty without callbacks. Guarded by member.mu.
	reported map[*consumerPart]uint64
}

// Assigned returns the partitions that this member owns now, in order. It leaves out those whose leader it cannot reach.
func (c *Consumer) Assigned() []PartitionID {
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	return idsOf(c.partsLocked(func(p *consumerPart) bool { return p.owned }))
}

func (c *Consumer) partsLocked(wanted func(*consumerPart) bool) (parts []*consumerPart) {
	for _, part := range c.m.parts {
		if p := part.kind.(*consumerPart); wanted(p) {
			parts = append(parts, p)
		}
	}
	return parts
}

func idsOf(parts []*consumerPart) (ids []PartitionID) {
	for _, p := range parts {
		ids = append(ids, p.id())
	}
	slices.SortFunc(ids, PartitionID.compare)
	return ids
}

func (c *Consumer) noteChangeLocked() {
	c.changed.Store(true)
	c.m.signalLocked()
}

// reportChanges runs the callbacks that are due. The caller holds reading.
func (c *Consumer) reportChanges(ctx context.Context) (err error) {
	if !c.changed.Load() {
		return nil
	}
	c.changed.Store(false)
	if c.assigned == nil && c.revoked == nil && c.lost == nil {
		return nil
	}
	if !c.manual {
		c.failInterrupted()
	}
	done := false
	defer func() {
		if !done { // also after a panic
			c.changed.Store(true)
		}
	}()
	err = c.reportLost(ctx)
	if err == nil {
		err = c.reportRevoked(ctx, false)
	}
	if err == nil {
		err = c.reportAssigned(ctx)
	}
	done = err == nil
	return err
}

// revokeAll reports the end of all assignments, before the member leaves.
func (c *Consumer) revokeAll() error {
	hasCallbacks := c.revoked != nil || c.lost != nil
	if !hasCallbacks || !c.reading.TryLock() {
		return nil
	}
	defer c.reading.Unlock()
	c.failInterrupted()
	ctx, cancel := context.WithTimeout(context.Background(), c.m.c.cfg.closeTimeout)
	defer cancel()
	return cmp.Or(c.reportLost(ctx), c.reportRevoked(ctx, true))
}

// reportLost calls OnLost with the reported partitions in which the member has lost its place.
func (c *Consumer) reportLost(ctx context.Context) error {
	var parts []*consumerPart
	c.m.mu.Lock()
	for p, seq := range c.reported {
		if p.assignmentSeq != seq || p.gone || c.m.err != nil {
			parts = append(parts, p)
			delete(c.reported, p)
			p.releaseLocked()
		}
	}
	c.m.mu.Unlock()
	if c.lost != nil {
		return c.call(ctx, c.lost, parts)
	}
	return c.call(ctx, c.revoked, parts)
}

// reportRevoked calls OnRevoked with the partitions that the node has recalled, and then returns them. With all, it
// reports every partition.
func (c *Consumer) reportRevoked(ctx context.Context, all bool) error {
	c.m.mu.Lock()
	parts := c.partsLocked(func(p *consumerPart) bool {
		seq, reported := c.reported[p]
		ends := all || p.recalled
		return reported && seq == p.assignmentSeq && ends
	})
	c.m.mu.Unlock()
	if err := c.call(ctx, c.revoked, parts); err != nil {
		return err
	}
	c.m.mu.Lock()
	defer c.m.mu.Unlock()
	for _, p := range parts {
		delete(c.reported, p)
		if !all {
			p.handOverLocked()
		}
	}
	return nil
}

// handOverLocked returns a partition after OnRevoked. The application may have dropped its uncommitted records there,
// so the member must not continue after them, also if it has reconnected and got the partition again meanwhile.
func (p *consumerPart) handOverLocked() {
	next, finished := p.progressLocked()
	if p.recalled {
		p.returnLocked()
	}
	switch {
	case finished >= next:
		// The application has processed all that it got, so there is nothing to redeliver.
	case p.owned:
		// The member has the partition again. Commit what is processed, and rejoin to restart at the committed offset.
		p.commitLocked()
		p.session.restartLocked(true)
	default:
		// The member does not own the partition now. If it gets it back, it must restart at the committed offset.
		p.fenceLocked()
		p.m.changedLocked()
	}
}

// reportAssigned calls OnAssigned with the partitions that the member owns and has not reported yet.
func (c *Consumer) reportAssigned(ctx context.Context) error {
	c.m.mu.Lock()
	parts := c.partsLocked(func(p *consumerPart) bool {
		_, reported := c.reported[p]
		return !reported && p.readsLocked()
	})
	for _, p := range parts {
		c.reported[p] = p.assignmentSeq // before the call, so that a recall during it waits for OnRevoked
	}
	c.m.mu.Unlock()
	failed := parts
	defer func() { // also after a panic
		c.m.mu.Lock()
		defer c.m.mu.Unlock()
		for _, p := range failed {
			delete(c.reported, p)
			p.releaseLocked()
		}
	}()
	err := c.call(ctx, c.assigned, parts)
	if err == nil {
		failed = nil
	}
	return err
}

// call runs a callback, if it is set and there are partitions. It ignores ErrNotHeld.
func (c *Consumer) call(ctx context.Context, f RebalanceFunc, parts []*consumerPart) error {
	if f == nil || len(parts) == 0 {
		return nil
	}
	if err := f(ctx, c, idsOf(parts)); !errors.Is(err, ErrNotHeld) {
		return err
	}
	return nil
}

// expireLocked counts the partition as lost if the member does not get it back within the session time. A member that
// reaches no leader would otherwise never call OnLost.
func (p *consumerPart) expireLocked() {
	if _, reported := p.c.reported[p]; !reported || p.expiry != nil || p.m.err != nil {
		return
	}
	var timer *time.Timer
	timer = time.AfterFunc(p.m.request.Session, func() {
		p.m.mu.Lock()
		defer p.m.mu.Unlock()
		// A new grant clears p.expiry, so a timer that is no longer p.expiry must do nothing.
		if p.expiry == timer {
			p.fenceLocked()
			p.m.changedLocked()
		}
	})
	p.expiry = timer
}
