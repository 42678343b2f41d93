package consume

import (
	"cmp"
	"context"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Stamp is the version of the catalog at the sender of a request. The receiver catches up to it before it answers, so
// that it knows the same consumers. The zero value accepts any version.
type Stamp struct {
	Index storage.Index
	Last  uint64 // see definitions.History
}

// StampOf returns the stamp of a catalog.
func StampOf(state *catalog.State) Stamp {
	return Stamp{Index: state.Index, Last: state.Consumers.Last}
}

// CatchUp returns nil once this node's catalog has all changes of consumers up to the stamp.
func (cs *Consumers) CatchUp(ctx context.Context, to Stamp) error {
	if cs.Catalog.State().Index >= to.Index {
		return nil
	}
	err := cs.Catalog.Confirm(ctx)
	if cs.Catalog.State().Consumers.Last < to.Last {
		return cmp.Or(err, raft.ErrNotLeader)
	}
	return nil
}
