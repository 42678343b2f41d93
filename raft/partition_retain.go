package raft

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/storage"
)

// Retention says which records a partition keeps. A zero field sets no limit. Records that exceed any limit may be
// deleted.
type Retention struct {
	Bytes   int64         // size of the log without bookkeeping
	Records uint64        // records in the partition
	Since   time.Time     // records with an older time may be deleted
	Age     time.Duration // records that are older by AgedBelow may be deleted, whatever their time is
}

// Retain moves the log start as far as the policy allows, and returns the new log start. It works only
// on the leader, which proposes the new start. Every replica that applies it frees the space in the
// background. Retain deletes only whole sealed segments, and no record at or above the high watermark.
//
// Unless before is nil, Retain calls it with the range of the records that it is about to delete.
//
// Retain waits for the commit. Errors: ErrNotLeader, ErrUnknownOutcome, ErrFailed, ErrClosed.
func (p *Partition) Retain(policy Retention, before func(from, to storage.Offset)) (storage.Offset, error) {
	if !p.IsLeader() {
		return p.LocalStart(), p.group.notLeader()
	}
	to, err := p.Exceeds(policy)
	if err != nil || to <= p.LocalStart() {
		return p.LocalStart(), err
	}
	if before != nil {
		before(p.LocalStart(), to)
	}
	err = p.DeleteBelow(to)
	return p.LocalStart(), err
}

// Exceeds returns the offset below which all committed records of the log exceed the policy. It is the start of a
// segment. To apply an age limit, it seals the active segment if that is old enough.
func (p *Partition) Exceeds(policy Retention) (storage.Offset, error) {
	olderThan := int64(0)
	if !policy.Since.IsZero() {
		olderThan = policy.Since.UnixMilli()
		if err := p.rollBefore(olderThan); err != nil {
			return p.LocalStart(), err
		}
	}
	// Bookkeeping does not count toward the limit. Counting it may read segments, so do that only if it can matter.
	if policy.Bytes > 0 && p.cfg.Log.Bounds().Bytes > policy.Bytes {
		p.CountBookkeeping()
	}
	aged, err := p.agedSegments(policy.Age)
	limited := p.cfg.Log.RetentionPoint(policy.Bytes, policy.Records, olderThan)
	return min(max(aged, limited), p.HighWatermark()), err
}

// DeleteBelow moves the log start to an offset, which must not be above the high watermark. It works only on the
// leader. Every replica that applies the new log start frees the space of whole segments in the background.
//
// It waits for the commit. Errors: ErrNotLeader, ErrUnknownOutcome, ErrFailed, ErrClosed.
func (p *Partition) DeleteBelow(to storage.Offset) error {
	if to <= p.LocalStart() {
		return nil
	}
	if !p.IsLeader() {
		return p.group.notLeader()
	}
	// Only a control entry says where the records in tiered storage are, and the trim may delete that entry. Take a
	// snapshot first, so that a restart still finds those records.
	if r := p.group.current(); r != nil && p.cfg.Older != nil {
		if _, moved := p.cfg.Older.First(); moved {
			p.group.takeSnapshot(r)
		}
	}
	if _, err := p.group.Propose(context.Background(), entryfmt.EncodeLogStart(to)).Wait(); err != nil {
		return fmt.Errorf("raft: moving the log start of group %d to %d: %w", p.cfg.ID, to, err)
	}
	return nil
}

// FollowLogStart deletes the applied records below a log start that leader has committed, although this replica has not
// reached that entry. Errors: those of Releaser.Release; ErrClosed.
func (p *Partition) FollowLogStart(to storage.Offset, leader ServerID) error {
	p.mu.Lock()
	to = min(to, p.state.end)
	p.mu.Unlock()
	if to <= p.LocalStart() {
		return nil
	}
	if err := p.release(to, leader); err != nil {
		return err
	}
	// The lock keeps Close from waiting for the background goroutines before setLogStart has started the trim.
	p.group.restartMu.Lock()
	defer p.group.restartMu.Unlock()
	if p.group.current() == nil {
		return ErrClosed
	}
	p.setLogStart(to)
	return nil
}

// rollBefore seals the active segment if it began before ms. Without that, an age limit would never affect a partition
// that is too quiet to fill a segment. It also takes a snapshot, because Trim keeps a segment until a snapshot covers
// it.
func (p *Partition) rollBefore(ms int64) error {
	since, ok := p.cfg.Log.ActiveSince()
	if !ok || since >= ms {
		return nil
	}
	return p.roll()
}

// rollIfDeleted does on a follower what rollBefore does on the leader. It
// seals the active segment if all its records are below the new log start.
func (p *Partition) rollIfDeleted(to storage.Offset) error {
	if _, ok := p.cfg.Log.ActiveSince(); !ok || to < p.cfg.Log.Bounds().End {
		return nil
	}
	return p.roll()
}

// roll seals the active segment and takes a snapshot, so that Trim can delete the segment.
func (p *Partition) roll() error {
	if err := p.cfg.Log.Roll(); err != nil {
		if errors.Is(err, storage.ErrFailed) {
			p.group.fail(err)
		}
		return err
	}
	if r := p.group.current(); r != nil && p.group.Failed() == nil {
		p.group.takeSnapshot(r)
	}
	return nil
}

// applyLogStart applies a committed log start. The FSM goroutine calls it.
// The log start moves only forward, and never beyond the applied records.
func (p *Partition) applyLogStart(to storage.Offset) {
	to = min(to, p.state.end)
	if to <= p.state.logStart {
		return
	}
	p.mu.Lock()
	p.state.logStart = to
	p.mu.Unlock()
	p.setLogStart(to)
}

// setLogStart publishes the log start and trims the log in the background, because deleting files takes too long for
// the FSM goroutine.
func (p *Partition) setLogStart(to storage.Offset) {
	for {
		current := p.logStart.Load()
		if uint64(to) <= current {
			if to <= p.cfg.Log.Bounds().Start {
				return
			}
			break // the log start was published before, but the node stopped before it trimmed the log
		}
		if p.logStart.CompareAndSwap(current, uint64(to)) {
			break
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.trimming {
		return // the running trim reads the new log start in its next round
	}
	p.trimming = true
	p.background.Go(p.trim)
}

// trim trims the log to the published log start, until it has caught up.
func (p *Partition) trim() {
	for {
		p.mu.Lock()
		// Trim no further than the applied records, because the replay at the start may still cut the log after them.
		to := min(p.LocalStart(), p.state.end)
		if to <= p.cfg.Log.Bounds().Start || p.proposer.Failed() != nil {
			p.trimming = false
			p.mu.Unlock()
			return
		}
		p.mu.Unlock()
		// The records must be released before they are deleted. If that fails, wait and try again.
		if p.release(to, "") != nil {
			if !backoff.Sleep(p.group.ctx, releaseRetry) {
				return // the next start trims the log
			}
			continue
		}
		err := p.rollIfDeleted(to)
		if err == nil {
			err = p.cfg.Log.Trim(to)
		}
		if err != nil {
			p.mu.Lock()
			p.trimming = false
			p.mu.Unlock()
			p.group.fail(fmt.Errorf("raft: trimming the log to offset %d: %w", to, err))
			return
		}
	}
}
