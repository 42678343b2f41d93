package engine

import (
	"context"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// ConfirmCatalog waits until this node knows every change of the catalog that was acknowledged before the call.
func (en *Engine) ConfirmCatalog(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, replica.ConfirmTime)
	defer cancel()
	if err := en.Catalog.Confirm(ctx); err != nil {
		return &wire.Error{
			Code:       wire.CodeNotLeader,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Detail:     wire.DetailNoLeader,
			Message:    "no leader confirms the list of streams: is a majority of the nodes running? `tidewire cluster status` tells",
		}
	}
	return nil
}
