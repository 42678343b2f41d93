package raft

import (
	"errors"
	"fmt"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"
)

// These are the states of Group.snapshotState.
const (
	snapshotIdle = iota
	snapshotRunning
	snapshotAgain // one is running, and another one must follow
)

// snapshotSoon takes a snapshot in the background. Requests during a snapshot lead
// to one more snapshot. raft's main goroutine calls it when a segment is full.
func (g *Group) snapshotSoon() {
	for {
		switch g.snapshotState.Load() {
		case snapshotAgain:
			return
		case snapshotRunning:
			if g.snapshotState.CompareAndSwap(snapshotRunning, snapshotAgain) {
				return
			}
		case snapshotIdle:
			if g.snapshotState.CompareAndSwap(snapshotIdle, snapshotRunning) {
				g.goBackground(g.takeSnapshots)
				return
			}
		}
	}
}

// takeSnapshots takes snapshots until nobody has asked for another one.
func (g *Group) takeSnapshots() {
	for {
		g.snapshotState.Store(snapshotRunning) // this snapshot also serves all requests made so far
		if r := g.current(); r != nil && g.Failed() == nil {
			g.takeSnapshot(r)
		}
		if g.snapshotState.CompareAndSwap(snapshotRunning, snapshotIdle) {
			return
		}
	}
}

// takeSnapshot saves the state of the state machine beside the log. It does no harm if raft refuses: the next segment
// causes another snapshot, and until then a restart replays more entries.
func (g *Group) takeSnapshot(r *run) {
	before := g.cfg.Log.Snapshots()
	began := time.Now()
	err := r.raft.Snapshot().Error()
	needless := errors.Is(err, hraft.ErrNothingNewToSnapshot) || errors.Is(err, hraft.ErrRaftShutdown)
	if g.cfg.Observer != nil && !needless {
		g.cfg.Observer.Snapshot(time.Since(began), err)
	}
	if err != nil && !needless {
		g.logger.Warn("no snapshot was taken", zap.Error(err))
	}
	if err != nil || !g.cfg.Compact || len(before) == 0 {
		return
	}
	// Keep only the entries after the previous snapshot.
	if err := g.cfg.Log.Trim(before[len(before)-1].Offset); err != nil {
		g.fail(fmt.Errorf("raft: trimming the log: %w", err))
	}
}
