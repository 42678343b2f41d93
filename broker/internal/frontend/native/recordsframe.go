package native

import (
	"cmp"
	"iter"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file makes the RECORDS frames of subscriptions, fetches and consumer groups.

// announceEvery is how many offsets may be filtered out before the client gets a RECORDS without records. That tells the client how far the
// cursor is, so that it does not resume far behind.
const announceEvery = 1 << 16

// RecordsFrame describes the next frame of a cursor.
type RecordsFrame struct {
	Part       *replica.Partition
	Corr       uint32
	Filter     string                    // of the subjects that the client may see; empty: all
	Allows     func(subject []byte) bool // as in wire.Selector
	Check      *ReadCheck
	Next       uint64 // first offset not yet sent or filtered out
	Announced  uint64 // the next offset that the last RECORDS told the client
	FrameLimit int
	Large      bool // the client reads large batches
	Pieces     bool // the client takes pieces of batches
	More       bool // another frame of the same answer follows
	Meter      *quota.Meter

	End              uint64 // the offset after the frame; Build may lower it
	Batches, Records uint64 // that Build has put into it
}

// selects reports whether the client gets only some subjects.
func (f *RecordsFrame) selects() bool { return f.Filter != "" || f.Allows != nil }

// CutNeeded reports whether a batch of the chunk has to be opened to find the records that the client may see. That is work for a reader
// goroutine.
func (f *RecordsFrame) CutNeeded(chunk replica.Chunk) bool {
	if most, _ := f.piece(chunk); most > 0 {
		return true
	}
	if !f.selects() && f.Check == nil {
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

// Build appends to dst a RECORDS frame with the wanted records of the chunk, or nothing if none are wanted. Filtering can make batches
// larger, so the frame may exceed the client's limit. It may also be too large for a quota. Then the next frame takes the rest, which begins at f.End.
func (f *RecordsFrame) Build(dst []byte, chunk replica.Chunk, high uint64) ([]byte, error) {
	if f.Check != nil {
		for run := range chunk.Runs {
			if err := f.Check.Batches(run.Batches); err != nil {
				return dst, err
			}
		}
	}
	piece, last := f.piece(chunk)
	if piece > 0 {
		f.End = min(f.End, last)
	}
	out, end, err := f.assemble(dst, chunk, high, piece)
	if err == nil && piece == 0 && end == f.End && end > f.Next { // a frame that is large for the client's rate would block its whole team for long
		if part := f.Meter.Part(int(f.Records), len(out)-len(dst)); part < 1 {
			end = min(end, f.batchEnd(chunk, f.Next+uint64(part*float64(end-f.Next))))
		}
	}
	if err == nil && end < f.End {
		f.End = end
		out, _, err = f.assemble(dst, chunk, high, piece)
	}
	return out, err
}

// ahead returns the batches of the chunk that the cursor has not passed, each with the offset after it.
func (f *RecordsFrame) ahead(chunk replica.Chunk) iter.Seq2[wire.Batch, uint64] {
	return func(yield func(wire.Batch, uint64) bool) {
		for run := range chunk.Runs {
			for end, rest := run.Base, run.Batches; len(rest) > 0; {
				b, err := wire.ParseBatch(rest)
				if err != nil {
					return // assemble reports it
				}
				end += uint64(b.Span)
				rest = rest[len(b.Bytes):]
				if end > f.Next && !yield(b, end) {
					return
				}
			}
		}
	}
}

// piece returns how many records of the next batch the client gets at once, and the end of that batch. most is 0 if it gets the whole batch.
func (f *RecordsFrame) piece(chunk replica.Chunk) (most int, end uint64) {
	if !f.Pieces || f.Meter.Rates(quota.Read) == (wire.Rates{}) {
		return 0, 0
	}
	for b, end := range f.ahead(chunk) {
		bytes := len(b.Bytes)
		if b.Compressed() {
			bytes = 0 // pieces are not compressed, so they would cost more
		}
		if part := f.Meter.Part(int(b.Count), bytes); part < 1 && b.Count > 1 {
			return max(1, int(part*float64(b.Count))), end
		}
		break
	}
	return 0, 0
}

// batchEnd returns the last end of a batch that is not above offset, but at least that of the next batch.
func (f *RecordsFrame) batchEnd(chunk replica.Chunk, offset uint64) (last uint64) {
	for _, end := range f.ahead(chunk) {
		if last > 0 && end > offset {
			break
		}
		last = end
	}
	return cmp.Or(last, f.End)
}

// assemble appends the frame up to f.End. end is where it had to stop, or f.End.
func (f *RecordsFrame) assemble(dst []byte, chunk replica.Chunk, high uint64, piece int) (out []byte, end uint64, err error) {
	begin := len(dst)
	beginRecords := wire.BeginRecords
	if f.More {
		beginRecords = wire.BeginMoreRecords
	}
	dst, at := beginRecords(dst, f.Corr, &wire.RecordsHeader{
		Stream: f.Part.Stream().ID, Partition: f.Part.Number, LogStart: f.Part.Start(),
		HighWatermark: high, First: f.Next, Next: f.End,
	})
	empty := len(dst)
	wanted := wire.Selector{Filter: f.Filter, Allows: f.Allows, From: f.Next, To: f.End, Piece: piece, Limit: begin + 4 + f.FrameLimit}
	for run := range chunk.Runs {
		if run.Base >= f.End {
			break
		}
		if !f.selects() && piece == 0 && run.Base >= f.Next && run.End <= f.End { // all of it is wanted, so no batch has to be looked at
			dst = run.AppendTo(dst)
			wanted.Batches += run.BatchCount
			wanted.Records += run.End - run.Base
			continue
		}
		if dst, end, err = wanted.AppendRun(dst, run.Run); err != nil || end < f.End && wanted.Full {
			return dst[:begin], end, err
		}
	}
	if at, large := wire.FirstLarge(dst[empty:]); large && !f.Large {
		return dst[:begin], f.End, wire.TooOld(f.Part.About(""), at)
	}
	f.Batches, f.Records = wanted.Batches, wanted.Records
	if len(dst) == empty && f.End-f.Announced < announceEvery {
		return dst[:begin], f.End, nil
	}
	return wire.EndRecords(dst, at), f.End, nil
}
