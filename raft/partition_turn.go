package raft

import (
	"sync/atomic"
	"time"
)

const (
	// writeTurns is how many partitions of a node may write a large entry at the same time. It is half of the syncs
	// that a node runs at once, so that small entries find room beside them.
	writeTurns = 8
	// turnBytes is the size of recent entries from which a partition needs a turn. Producers of smaller entries usually
	// wait for their answers before they send more, so waiting would not make the entry larger.
	turnBytes = 16 << 10
	// longestTurnWait is how long a partition waits for a turn before it writes without one. If the disk hangs, each
	// busy leader must begin a write to notice that, and to give up its leadership (GroupConfig.DiskStall).
	longestTurnWait = 500 * time.Millisecond
)

// turn is a slot of the node-wide semaphore Budget.turns, which a partition needs to seal and write a large entry. The
// partitions that share a Budget get their turns in order.
//
// If more partitions are busy than the disk can sync at once, an entry has to wait. It waits here and not in the log,
// because here it still takes the batches that arrive. So the disk gets fewer and larger writes, and a batch does not
// wait for the sync of one entry and then for that of the next.
//
// A turn ends when the entry is on the disk of this node. So followers that are slow or gone do not delay other
// partitions.
type turn struct {
	held     atomic.Bool // the partition has a place in Budget.turns
	waiting  bool        // awaitTurn runs; guarded by Partition.mu, like waited
	waitOver bool        // awaitTurn is submitting the queue, with or without a turn
}

// takeTurnLocked reports whether the partition may seal an entry now. If it may not, it submits its queue when its turn
// comes.
func (p *Partition) takeTurnLocked() bool {
	t := &p.turn
	b := p.cfg.Budget
	switch {
	case b == nil || b.turns == nil:
		return true
	case t.held.Load() || t.waitOver:
		return true
	case t.waiting: // awaitTurn submits the queue later
		return false
	case p.size.bytes < turnBytes:
		return true
	}
	select {
	case b.turns <- struct{}{}:
		t.held.Store(true)
		return true
	default:
		t.waiting = true
		p.background.Go(p.awaitTurn)
		return false
	}
}

// awaitTurn waits for a turn, but at most longestTurnWait, and then submits the queue.
func (p *Partition) awaitTurn() {
	got := true
	select {
	case p.cfg.Budget.turns <- struct{}{}:
	case <-time.After(longestTurnWait):
		got = false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	t := &p.turn
	numberBefore := p.number
	t.held.Store(got)
	t.waiting = false
	t.waitOver = true
	p.submitQueuedLocked()
	t.waitOver = false
	if p.number == numberBefore { // no entry was sealed, for example because this node no longer leads
		p.endTurn()
	}
}

// endTurn passes the turn on, if the partition has one. It does not block.
func (p *Partition) endTurn() {
	if p.turn.held.Swap(false) {
		<-p.cfg.Budget.turns
	}
}
