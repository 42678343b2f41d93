package disk

import (
	"context"
	"time"

	"go.uber.org/zap"
)

// catalogTime bounds the wait for the catalog's leader before something is deleted.
const catalogTime = time.Second

// MayDelete reports whether retention and purges may delete records. They may if this node's catalog is current, and is
// not an older copy that an operator has yet to confirm (oldercatalog.go).
func (dk *Disk) MayDelete() bool {
	if dk.Clustered {
		ctx, cancel := context.WithTimeout(dk.Ctx, catalogTime)
		defer cancel()
		if err := dk.Catalog.Confirm(ctx); err != nil {
			dk.Log.Debug("nothing is deleted: the catalog may have changed", zap.Error(err))
			return false
		}
	}
	if !dk.CatalogOld.Load() {
		return true
	}
	if dk.Data.Exists(OlderMark) {
		return false
	}
	dk.Log.Info("an operator has confirmed the streams: retention and purges resume", zap.String("removed", OlderMark))
	dk.CatalogOld.Store(false)
	return true
}
