package raft

import (
	"errors"
	"slices"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/storage"
)

// replay applies all entries that the log itself proves to be committed (storage.Bounds.CommitHint). It returns the
// state after them, which NewRaft restores as if it were a snapshot, or nil if there is none. It stops at corrupt
// entries, and returns them.
//
// raft itself would replay the same entries from the last snapshot on. But it would read each into new memory, up to a
// whole segment, which takes ten times as long as reading through one window. It would also have to find out first what
// is committed. After replay, raft has only the few entries of the last write left.
func (g *Group) replay() (*snapshotBlob, *storage.CorruptError, error) {
	began := time.Now()
	state := &snapshotBlob{}
	if infos := g.cfg.Log.Snapshots(); len(infos) > 0 {
		var err error
		state, err = g.snaps.load(infos[len(infos)-1].Index)
		if err != nil {
			return nil, nil, err
		}
	}
	if err := g.fsm.begin(state); err != nil {
		return nil, nil, err
	}
	from := state.index
	b := g.cfg.Log.Bounds()
	err := g.cfg.Log.Scan(from+1, min(b.CommitHint, b.Last), func(e storage.Entry) error {
		switch hraft.LogType(e.Type) {
		case hraft.LogConfiguration:
			if _, err := decodeConfiguration(e.Payload); err != nil {
				return err
			}
			state.configIndex = uint64(e.Index)
			state.configuration = slices.Clone(e.Payload)
		case hraft.LogCommand:
			g.fsm.applyCommand(e)
		}
		state.index = e.Index
		state.term = e.Term
		return g.Failed()
	})
	damage, corrupt := errors.AsType[*storage.CorruptError](err)
	if err != nil && !corrupt {
		return nil, nil, err
	}
	if state.index == 0 {
		return nil, damage, nil
	}
	g.fsm.applied.advance(uint64(state.index))
	// Entries were applied on top of the snapshot, so raft needs the newer state.
	if state.index > from {
		state.mark = g.fsm.mark
		state.state, err = g.cfg.Machine.Snapshot()
		if err != nil {
			return nil, nil, err
		}
		g.logger.Debug("replayed",
			zap.Uint64("from", uint64(from)+1),
			zap.Uint64("to", uint64(state.index)),
			zap.Duration("took", time.Since(began)))
	}
	return state, damage, nil
}
