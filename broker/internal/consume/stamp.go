package consume

import (
	"cmp"
	"context"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Stamp says how new the catalog of a node was. The zero value stands for any catalog.
type Stamp struct {
	Index storage.Index
	Last  uint64 // see definitions.History
}

// StampOf returns the stamp of a catalog.
func StampOf(state *catalog.State) Stamp {
	return Stamp{state.Index, state.Consumers.Last}
}

// CatchUp returns nil when this node knows the consumers of the catalog with that stamp.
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
