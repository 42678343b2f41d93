package node

import (
	"context"
	"sync"

	"github.com/tidewire/tidewire/internal/catalog"
)

var ReloadableFields = reloadable

// StartIn is Start in other cgroups than those of the process.
var StartIn = start

// held has a channel for each catalog that is held, by its log. The channel is closed when the catalog may go on.
var held sync.Map

func init() {
	openCatalog = func(ctx context.Context, cfg catalog.CatalogConfig) (*catalog.Catalog, error) {
		log, changed := cfg.Log, cfg.Changed
		cfg.Changed = func(st *catalog.Stream, purged bool) {
			if released, ok := held.Load(log); ok {
				<-released.(chan struct{})
			}
			changed(st, purged)
		}
		return catalog.OpenCatalog(ctx, cfg)
	}
}

// HoldCatalog stops the catalog's state machine at the next change of a stream: the catalog's state shows that change,
// but the partitions do not get it. release lets it go on, and may be called more than once.
func (n *Node) HoldCatalog() (release func()) {
	log := n.Disk.CatalogLog
	released := make(chan struct{})
	held.Store(log, released)
	return sync.OnceFunc(func() {
		held.Delete(log)
		close(released)
	})
}
