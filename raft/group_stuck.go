package raft

import (
	"errors"
	"time"

	hraft "github.com/hashicorp/raft"
)

// transferWatch restarts raft if a leadership transfer does not end. raft would otherwise refuse all entries for ever,
// even the barrier of a later leadership (hashicorp/raft #696). Only the resolver's goroutine uses it.
type transferWatch struct {
	run *run
	// since and last are the times of the first and the last refusal in a row. Any other result resets last.
	since, last time.Time
}

// resolved sees the result of every future of the run.
func (w *transferWatch) resolved(_ hraft.Future, err error) {
	if !errors.Is(err, hraft.ErrLeadershipTransferInProgress) {
		w.last = time.Time{}
		return
	}
	g := w.run.trans.group
	now := time.Now()
	if now.Sub(w.last) > g.cfg.ElectionTimeout { // this may be another transfer
		w.since = now
	}
	w.last = now
	if now.Sub(w.since) > 3*g.cfg.ElectionTimeout {
		w.since = now
		g.logger.Warn("a leadership transfer does not end: raft is restarted")
		g.goBackground(func() { g.restart(w.run) })
	}
}
