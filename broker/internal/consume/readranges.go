package consume

import (
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
)

// rangeBytes is about how many bytes of records readRanges reads at a time. The ranges can be far apart.
const rangeBytes = 64 << 10

// readRanges calls visit for the records of ascending ranges, until it returns false. Unlike a scanner, it has no
// budget, reads from object storage too, and returns an error if a record may exist and cannot be read. It passes over
// the records that are deleted or lost. rec is only valid during the call.
func (p *Partition) readRanges(ctx context.Context, all []consumers.Range, visit func(rec *replica.Record) bool) error {
	return p.readRangesAndLosses(ctx, all, visit, func(consumers.Range) {})
}

// readRangesAndLosses is readRanges, and calls lost with the offsets of which no replica has a good copy.
func (p *Partition) readRangesAndLosses(ctx context.Context, all []consumers.Range,
	visit func(rec *replica.Record) bool, lost func(consumers.Range)) error {
	if len(all) == 0 {
		return nil
	}
	reader := p.part.Reader(all[0].Start)
	defer reader.Close()
	end := min(all[len(all)-1].End, p.part.High())
	// advance drops the ranges that end at or below an offset, which must be below end.
	advance := func(offset uint64) {
		for all[0].End <= offset {
			all = all[1:]
		}
	}
	var held *memory.Reservation // for a large entry
	defer func() { held.Release() }()
	reserved := 0 // the size of held
	for more := true; more && reader.Position() < end; {
		advance(reader.Position())
		from := max(reader.Position(), all[0].Start, p.part.Start()) // the log may still have deleted records
		if from >= end || ctx.Err() != nil {
			return ctx.Err()
		}
		reader.Seek(from)
		reader.Allow(reserved)
		chunk, err := reader.Next(end, rangeBytes)
		reserved = memory.Needs(err)
		switch gap := replica.AsReadError(err); {
		case reserved > 0: // reserve memory, and read the entry again
			held.Release()
			held, err = p.node.Memory.LargeCopy.Await(ctx, reserved)
		case gap.Final() && gap.End > from:
			if gap.Why == replica.Lost {
				lost(consumers.Range{Start: gap.Start, End: gap.End})
			}
			reader.Seek(gap.End)
			err = nil
		case err != nil:
		case reader.Position() == from:
			err = errNothing
		default:
			err = chunk.While(func(rec *replica.Record) bool {
				advance(rec.Offset)
				more = rec.Offset < all[0].Start || visit(rec)
				return more
			})
			held.Release()
		}
		if err != nil {
			return err
		}
	}
	return nil
}
