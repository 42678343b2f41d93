package native

import (
	"cmp"
	"iter"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// announceEvery is how many offsets may be filtered out before the client gets a RECORDS without records. That tells
// the client how far the cursor is, so that it does not resume far behind.
const announceEvery = 1 << 16

// recordsFrame describes the next RECORDS frame of a subscription, a fetch or a consumer group.
type recordsFrame struct {
	part       *replica.Partition
	corr       uint32
	filter     string                    // of the subjects that the client may see; empty: all
	allows     func(subject []byte) bool // if not nil, it decides about each subject; see wire.Selector
	check      *readCheck
	next       uint64 // first offset not yet sent or filtered out
	announced  uint64 // the next offset that the last RECORDS told the client
	frameLimit int
	large      bool // the client supports large batches
	pieces     bool // the client accepts a part of a batch, so that its read quota can pace a large batch
	more       bool // another frame of the same answer follows
	meter      *quota.Meter

	// build sets these fields.
	end              uint64 // the offset after the frame; the caller sets it first, and build may lower it
	batches, records uint64 // in the frame
}

// filters reports whether the client gets only some subjects.
func (f *recordsFrame) filters() bool { return f.filter != "" || f.allows != nil }

// needsCutting reports whether a batch of the chunk has to be opened to find the records that the client may see. That is
// work for a reader goroutine.
func (f *recordsFrame) needsCutting(chunk replica.Chunk) bool {
	if maxRecords, _ := f.piece(chunk); maxRecords > 0 {
		return true
	}
	if !f.filters() && f.check == nil {
		return false
	}
	for run := range chunk.Runs {
		for rest := run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil || b.Mixed() {
				return true
			}
			rest = rest[len(b.Bytes):]
		}
	}
	return false
}

// build appends to dst a RECORDS frame with the wanted records of the chunk, or nothing if none are wanted. Filtering
// can make batches larger, so the frame may exceed the client's limit. It may also be too large for a quota. Then the
// next frame takes the rest, which begins at f.end.
func (f *recordsFrame) build(dst []byte, chunk replica.Chunk, high uint64) ([]byte, error) {
	if f.check != nil {
		for run := range chunk.Runs {
			if err := f.check.checkBatches(run.Batches); err != nil {
				return dst, err
			}
		}
	}
	piece, batchEnd := f.piece(chunk)
	if piece > 0 {
		f.end = min(f.end, batchEnd)
	}
	out, end, err := f.assemble(dst, chunk, high, piece)
	// A frame that is large for the client's read rate is shortened. Its charge would block all clients of that quota
	// for a long time.
	if err == nil && piece == 0 && end == f.end && end > f.next {
		if fraction := f.meter.Part(int(f.records), len(out)-len(dst)); fraction < 1 {
			end = min(end, f.batchEnd(chunk, f.next+uint64(fraction*float64(end-f.next))))
		}
	}
	if err == nil && end < f.end {
		// The frame limit or the quota has lowered the end, so the frame is built again with fewer records.
		f.end = end
		out, _, err = f.assemble(dst, chunk, high, piece)
	}
	return out, err
}

// remainingBatches returns the batches of the chunk that the cursor has not passed, each with the offset after it.
func (f *recordsFrame) remainingBatches(chunk replica.Chunk) iter.Seq2[wire.Batch, uint64] {
	return func(yield func(wire.Batch, uint64) bool) {
		for run := range chunk.Runs {
			for end, rest := run.Base, run.Batches; len(rest) > 0; {
				b, err := wire.ParseBatch(rest)
				if err != nil {
					return // assemble reports it
				}
				end += uint64(b.Span)
				rest = rest[len(b.Bytes):]
				if end > f.next && !yield(b, end) {
					return
				}
			}
		}
	}
}

// piece returns how many records of the next batch the client's read quota allows at once, and the end offset of that
// batch. maxRecords is 0 if the client gets the complete batch.
func (f *recordsFrame) piece(chunk replica.Chunk) (maxRecords int, end uint64) {
	if !f.pieces || f.meter.Rates(quota.Read) == (wire.Rates{}) {
		return 0, 0
	}
	for b, end := range f.remainingBatches(chunk) {
		bytes := len(b.Bytes)
		if b.Compressed() {
			bytes = 0 // pieces are not compressed, so they would cost more
		}
		if fraction := f.meter.Part(int(b.Count), bytes); fraction < 1 && b.Count > 1 {
			return max(1, int(fraction*float64(b.Count))), end
		}
		break
	}
	return 0, 0
}

// batchEnd rounds offset down to the end of a batch, but not below the end of the next batch.
func (f *recordsFrame) batchEnd(chunk replica.Chunk, offset uint64) (last uint64) {
	for _, end := range f.remainingBatches(chunk) {
		if last > 0 && end > offset {
			break
		}
		last = end
	}
	return cmp.Or(last, f.end)
}

// assemble appends the frame with the records up to f.end. If they do not fit, it appends nothing, and the result end
// says how far they would. If piece is above 0, the frame has at most that many records of a batch.
func (f *recordsFrame) assemble(
	dst []byte, chunk replica.Chunk, high uint64, piece int,
) (out []byte, end uint64, err error) {
	begin := len(dst)
	beginRecords := wire.BeginRecords
	if f.more {
		beginRecords = wire.BeginMoreRecords
	}
	dst, at := beginRecords(dst, f.corr, &wire.RecordsHeader{
		Stream:        f.part.Stream().ID,
		Partition:     f.part.Number,
		LogStart:      f.part.Start(),
		HighWatermark: high,
		First:         f.next,
		Next:          f.end,
	})
	headerEnd := len(dst)
	wanted := wire.Selector{
		Filter: f.filter,
		Allows: f.allows,
		From:   f.next,
		To:     f.end,
		Piece:  piece,
		Limit:  begin + 4 + f.frameLimit, // the limit does not count the 4 bytes of the length field
	}
	for run := range chunk.Runs {
		if run.Base >= f.end {
			break
		}
		// The client wants the whole run, so it is copied without parsing its batches.
		if !f.filters() && piece == 0 && run.Base >= f.next && run.End <= f.end {
			dst = run.AppendTo(dst)
			wanted.Batches += run.BatchCount
			wanted.Records += run.End - run.Base
			continue
		}
		dst, end, err = wanted.AppendRun(dst, run.Run)
		if err != nil || (end < f.end && wanted.Full) {
			return dst[:begin], end, err
		}
	}
	if at, large := wire.FirstLarge(dst[headerEnd:]); large && !f.large {
		// The client does not support large batches, and could not decode the frame.
		return dst[:begin], f.end, wire.TooOld(f.part.About(""), at)
	}
	f.batches = wanted.Batches
	f.records = wanted.Records
	if len(dst) == headerEnd && f.end-f.announced < announceEvery {
		// The filter has matched nothing. An empty frame is worth sending only every announceEvery offsets.
		return dst[:begin], f.end, nil
	}
	return wire.EndRecords(dst, at), f.end, nil
}
