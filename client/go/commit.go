package client

import (
	"context"
	"time"
)

// CommitRecords commits these records, and the ones before them in their partitions. Without records it commits
// nothing. After it has returned nil, the records are not redelivered.
//
// If the connection is lost or the leader changes, it waits until the member has joined again, for up to twice the
// SessionTime.
//
// ErrNotHeld means that the member has lost its place in a partition, for example because another member has had it
// meanwhile. The uncommitted records are redelivered, to this member or to another one. The application can continue
// the loop, and commits the new copies. The offsets in other partitions are stored.
func (c *Consumer) CommitRecords(ctx context.Context, records []Record) error {
	return c.commit(ctx, func() (goals []commitGoal, failed error) {
		for _, r := range records {
			part := c.m.parts[partitionKey{r.streamID, r.Partition}]
			if part == nil {
				about := About{Stream: r.Stream, Partition: r.Partition, HasPartition: true, Consumer: c.m.request.Consumer}
				failed = notHeld(about, "%s/%d was not read by this consumer, or its stream was deleted",
					r.Stream, r.Partition)
				continue
			}
			p := part.kind.(*consumerPart)
			if next, _ := p.progressLocked(); r.Offset >= next || p.outdatedLocked(&r) {
				failed = notHeld(part.about(),
					"this member has not yielded offset %d of %s, or has lost its place since: the record is redelivered",
					r.Offset, part)
				continue
			}
			goals = append(goals, commitGoal{p: p, assignmentSeq: p.assignmentSeq, next: r.Offset + 1})
		}
		return goals, failed
	})
}

// CommitAll commits all records that the iteration has yielded, including the current one, but not a record that has
// failed (see Each). It waits and fails as CommitRecords does.
func (c *Consumer) CommitAll(ctx context.Context) error {
	return c.commit(ctx, func() (goals []commitGoal, failed error) {
		for _, part := range c.m.parts {
			p := part.kind.(*consumerPart)
			if !p.granted {
				continue
			}
			next, _ := p.progressLocked()
			if last := p.interruptedLocked(); last != nil && last.failed {
				next = last.Offset
			}
			goals = append(goals, commitGoal{p: p, assignmentSeq: p.assignmentSeq, next: c.batch.limitLocked(p, next)})
			// The member has lost its place since the last CommitAll, with yielded records uncommitted. Report that
			// once.
			if p.yieldedBeforeLoss > p.committed {
				failed = p.lostError()
			}
			p.yieldedBeforeLoss = 0
		}
		return goals, failed
	})
}

// commitGoal asks to commit the offset next in a partition. It is valid only while the partition has this
// assignmentSeq, that is, until the member loses its place there (see consumerPart).
type commitGoal struct {
	p             *consumerPart
	assignmentSeq uint64
	next          uint64
}

// commit calls goalsLocked under the member's lock, sends the offsets that it returns, and waits until they are stored.
// An error of goalsLocked concerns only some partitions, so commit still stores the other offsets. It then returns that
// error, unless a commit fails too.
func (c *Consumer) commit(ctx context.Context, goalsLocked func() ([]commitGoal, error)) error {
	m := c.m
	m.mu.Lock()
	goals, failed := goalsLocked()
	for _, g := range goals {
		g.p.finished = max(g.p.finished, g.next)
		g.p.commitLocked()
		g.p.releaseLocked()
	}
	m.mu.Unlock()

	// Wait for each goal until it is committed or can no longer be. The deadline ends only the wait for a partition
	// that the member does not own. For a partition that it owns, the wait continues until the leader answers.
	deadline := time.NewTimer(2 * m.request.Session)
	defer deadline.Stop()
	tooLate := false
	for _, g := range goals {
		for {
			m.mu.Lock()
			changed := m.changed
			done := g.p.committed >= g.next
			gone := g.p.gone
			err := m.err
			notBackInTime := tooLate && !g.p.owned
			lost := gone || g.p.assignmentSeq != g.assignmentSeq || notBackInTime
			m.mu.Unlock()
			switch {
			case done:
			case gone:
				failed = notHeld(g.p.about(), "the offset in %s is not committed, because its stream was deleted", g.p)
			case lost:
				failed = g.p.lostError()
			case err != nil:
				return err
			}
			if done || lost {
				break
			}
			select {
			case <-changed:
			case <-deadline.C:
				tooLate = true
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	return failed
}

// outdatedLocked reports whether r is uncommitted, and was yielded before the member last lost its place. Such a record
// is redelivered, and the first copy must not be committed: that would also commit the older records that are being
// redelivered, which the application may not have processed again.
func (p *consumerPart) outdatedLocked(r *Record) bool {
	// A Record holds the assignmentSeq plus 1, so that 0 can mean that no Consumer has yielded it.
	earlierAssignment := r.assignmentSeq != 0 && r.assignmentSeq != p.assignmentSeq+1
	return earlierAssignment && r.Offset >= p.committed
}
