package consume

import (
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// RecordFinder finds the records of a chunk that a queue wants.
type RecordFinder struct {
	FrameBuilder
	Skew int64 // how far the time of queues is ahead of that of records, in ms

	// Look sets these.
	Records []FoundRecord
	Bytes   int   // of their keys and values
	Delays  bool  // some of them have a delay
	TooOld  error // they are in a large batch: the error for a worker that cannot read that
}

// FoundRecord is a record that a queue wants.
type FoundRecord struct {
	Offset, Key uint64
	Stored      uint64 // the time of its run
	Due, Delay  int64  // see consumers.Queue.Delay; 0: it has no delay
}

// Look finds the records from offset from on that match the filters.
func (f *RecordFinder) Look(part *replica.Partition, filters []string, chunk replica.Chunk, from uint64) error {
	f.Records = f.Records[:0]
	f.Bytes = 0
	f.Delays = false
	f.TooOld = nil
	for run := range chunk.Runs {
		if at, large := run.FirstLarge(); large {
			f.TooOld = wire.TooOld(part.About(""), at)
		}
		baseOffset := run.Base
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return err
			}
			rest = rest[len(b.Bytes):]
			end := baseOffset + uint64(b.Span)
			if end > from && (b.Mixed() || env.Matches(filters, b.Subject)) {
				if err := f.lookInto(part, filters, &b, baseOffset, from, run.Time); err != nil {
					return err
				}
			}
			baseOffset = end
		}
	}
	return nil
}

func (f *RecordFinder) lookInto(part *replica.Partition, filters []string, b *wire.Batch, baseOffset, from, stored uint64) error {
	raw, err := f.Open(b)
	if err != nil {
		return err
	}
	it := b.Iterate(raw)
	for rec := (wire.Record{}); it.Next(&rec); {
		offset := baseOffset + uint64(rec.OffsetDelta)
		if offset < from || b.Mixed() && !env.Matches(filters, rec.Subject) {
			continue
		}
		one := FoundRecord{Offset: offset, Key: wire.KeyHash(rec.Key), Stored: stored, Delay: rec.Delay()}
		if one.Delay > 0 {
			one.Due = part.StoredAt(offset, int64(stored)) + one.Delay + f.Skew
			f.Delays = true
		}
		f.Records = append(f.Records, one)
		f.Bytes = f.Bytes + len(rec.Key) + len(rec.Value)
	}
	return it.Err()
}
