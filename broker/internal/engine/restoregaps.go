package engine

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// noteGaps records in the catalog which offsets a recovery of the backup's source has skipped. These are the gaps
// before each run, and between the last run and end. Otherwise retention would count them as records. It ignores
// offsets below start, which are about to be deleted.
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
			rest = rest[len(b.Bytes):]
			run.Base += uint64(b.Span)
		}
		at = max(at, run.Base)
	}
	return en.Catalog.NoteCopiedGap(ctx, p.Group, at, end)
}

// restoreLoss reports the offsets [start, end) to the catalog as lost, as far as they are in the log of p. The source
// of the backup had lost them.
func (en *Engine) restoreLoss(ctx context.Context, p *replica.Partition, start, end uint64) error {
	if p.Confirm(ctx) != nil { // the high watermark must cover all restored records
		return p.NotLeader()
	}
	start = max(start, p.Start())
	end = min(end, p.High())
	if start >= end {
		return nil
	}
	if err := checkNoRecords(p, start, end); err != nil {
		return err
	}
	return en.Catalog.ReportCopiedLoss(ctx, p.Group, start, end)
}

// checkNoRecords returns an error if the local log has a record in [start, end), which a loss would hide from readers.
func checkNoRecords(p *replica.Partition, start, end uint64) error {
	const withHidden = false
	r := p.Survey(max(start, uint64(p.Raft.LocalStart())), withHidden)
	defer r.Close()
	for r.Position() < end {
		found := false
		chunk, err := r.Next(end, replica.ChunkBytes)
		if err == nil {
			err = chunk.Records(func(*replica.Record) { found = true })
		}
		if err != nil {
			return err
		}
		if found {
			return &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
				"%v has records between the offsets %d and %d, so these cannot be a loss", p, start, end-1)}
		}
	}
	return nil
}
