package consume

import (
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// recordFinder finds the records of a chunk that a queue wants.
type recordFinder struct {
	frameBuilder
	skew int64 // how far the time of queues is ahead of that of records, in ms

	// The result of find:
	records []foundRecord
	bytes   int   // of their keys and values
	delays  bool  // some of them have a delay
	tooOld  error // set if they are in a large batch: the error for a worker too old to read it
}

// foundRecord is a record that a queue wants.
type foundRecord struct {
	offset     uint64
	key        uint64 // the hash of its key
	stored     uint64 // the timestamp of its run of batches
	due, delay int64  // see consumers.Queue.Delay; 0: it has no delay
}

// find sets f.records to the records of the chunk that match the filters and are at or after the offset from.
func (f *recordFinder) find(part *replica.Partition, filters []string, chunk replica.Chunk, from uint64) error {
	f.records = f.records[:0]
	f.bytes = 0
	f.delays = false
	f.tooOld = nil
	for run := range chunk.Runs {
		if at, large := run.FirstLarge(); large {
			f.tooOld = wire.TooOld(part.About(""), at)
		}
		baseOffset := run.Base
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				return err
			}
			rest = rest[len(b.Bytes):]
			end := baseOffset + uint64(b.Span)
			mayMatch := b.Mixed() || env.Matches(filters, b.Subject)
			if end > from && mayMatch {
				if err := f.findInBatch(part, filters, &b, baseOffset, from, run.Time); err != nil {
					return err
				}
			}
			baseOffset = end
		}
	}
	return nil
}

// findInBatch appends the matching records of one batch to f.records.
func (f *recordFinder) findInBatch(part *replica.Partition, filters []string, b *wire.Batch,
	baseOffset, from, stored uint64) error {
	raw, err := f.open(b)
	if err != nil {
		return err
	}
	it := b.Iterate(raw)
	for rec := (wire.Record{}); it.Next(&rec); {
		offset := baseOffset + uint64(rec.OffsetDelta)
		if offset < from {
			continue
		}
		if b.Mixed() && !env.Matches(filters, rec.Subject) {
			continue
		}
		one := foundRecord{offset: offset, key: wire.KeyHash(rec.Key), stored: stored, delay: rec.Delay()}
		if one.delay > 0 {
			one.due = part.StoredAt(offset, int64(stored)) + one.delay + f.skew
			f.delays = true
		}
		f.records = append(f.records, one)
		f.bytes = f.bytes + len(rec.Key) + len(rec.Value)
	}
	return it.Err()
}
