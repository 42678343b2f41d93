package engine

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// noteGaps tells the catalog of the offsets between the end of p, the runs and end that a recovery of the source has
// skipped. Otherwise retention would count them as records. Offsets below start are about to be deleted.
func (en *Engine) noteGaps(ctx context.Context, p *replica.Partition, runs []wire.Run, start, end uint64) error {
	at := max(p.High(), start)
	for _, run := range runs {
		if err := en.Catalog.NoteCopiedGap(ctx, p.Group, at, run.Base); err != nil {
			return err
		}
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return err
			}
			rest, run.Base = rest[len(b.Bytes):], run.Base+uint64(b.Span)
		}
		at = max(at, run.Base)
	}
	return en.Catalog.NoteCopiedGap(ctx, p.Group, at, end)
}
