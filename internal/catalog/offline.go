package catalog

import (
	"fmt"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// ReadCatalog returns the catalog that a log holds, without a running node. It reads the newest snapshot and every
// later command. It changes nothing and accepts a log opened by storage.Inspect.
//
// ReadCatalog also applies commands that may not be committed. In a catalog with one node, every written command is
// committed. Errors unwrap to ErrCatalog, or come from the log.
func ReadCatalog(log *storage.Log) (*State, error) { return readCatalog(log, log.Bounds().Last) }

// readCatalog returns the catalog after the entry at index last.
func readCatalog(log *storage.Log, last storage.Index) (*State, error) {
	m := newMachine(nil, func(error) {})
	next := log.Bounds().First
	if snaps := log.Snapshots(); len(snaps) > 0 {
		newest := snaps[len(snaps)-1].Index
		s, err := log.LoadSnapshot(newest)
		if err != nil {
			return nil, fmt.Errorf("%w: its snapshot at index %d: %w", ErrCatalog, newest, err)
		}
		state, err := raft.SnapshotState(s.Data)
		if err != nil {
			return nil, fmt.Errorf("%w: its snapshot at index %d: %w", ErrCatalog, newest, err)
		}
		if err := m.Restore(state); err != nil {
			return nil, err
		}
		next = max(next, newest+1)
	}
	for ; next <= last; next++ {
		e, err := log.Entry(next)
		if err != nil {
			return nil, fmt.Errorf("%w: index %d: %w", ErrCatalog, next, err)
		}
		if e.Type != 0 { // an entry of Raft itself, not a command
			continue
		}
		m.Apply(e)
		if m.broken != nil {
			return nil, m.broken
		}
	}
	return m.state.Load(), nil
}
