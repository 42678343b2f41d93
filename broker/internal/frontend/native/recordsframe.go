package native

import (
	"cmp"
	"iter"

	"github.com/tidewire/tidewire/broker/internal/quota"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

// cutNeeded reports whether a batch of the chunk has to be opened to find the records that the client may see. That is work for a reader
// goroutine.
func (c *cursor) cutNeeded(chunk replica.Chunk) bool {
	if most, _ := c.piece(chunk); most > 0 {
		return true
	}
	if c.filter == "" && c.readCheck() == nil {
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

// build appends to dst a RECORDS frame with the wanted records of the chunk, or nothing if none are wanted. Filtering can make batches
// larger, so the frame may exceed the client's limit. It may also be too large for a quota. Then the next frame takes the rest, which begins at c.frameEnd.
func (c *cursor) build(dst []byte, chunk replica.Chunk, high uint64) ([]byte, error) {
	c.frameEnd = c.reader.Position()
	if check := c.readCheck(); check != nil {
		for run := range chunk.Runs {
			if err := check.batches(run.Batches); err != nil {
				return dst, err
			}
		}
	}
	piece, last := c.piece(chunk)
	if piece > 0 {
		c.frameEnd = min(c.frameEnd, last)
	}
	out, end, err := c.assemble(dst, chunk, high, piece)
	if err == nil && piece == 0 && end == c.frameEnd && end > c.next { // a frame that is large for the client's rate would block its whole team for long
		if part := c.session.reads.Part(int(c.records), len(out)-len(dst)); part < 1 {
			end = min(end, c.batchEnd(chunk, c.next+uint64(part*float64(end-c.next))))
		}
	}
	if err == nil && end < c.frameEnd {
		c.frameEnd = end
		out, _, err = c.assemble(dst, chunk, high, piece)
	}
	return out, err
}

// ahead returns the batches of the chunk that the cursor has not passed, each with the offset after it.
func (c *cursor) ahead(chunk replica.Chunk) iter.Seq2[wire.Batch, uint64] {
	return func(yield func(wire.Batch, uint64) bool) {
		for run := range chunk.Runs {
			for end, rest := run.Base, run.Batches; len(rest) > 0; {
				b, err := wire.ParseBatch(rest)
				if err != nil {
					return // assemble reports it
				}
				if end, rest = end+uint64(b.Span), rest[len(b.Bytes):]; end > c.next && !yield(b, end) {
					return
				}
			}
		}
	}
}

// piece returns how many records of the next batch the client gets at once, and the end of that batch. most is 0 if it gets the whole batch.
func (c *cursor) piece(chunk replica.Chunk) (most int, end uint64) {
	if s := c.session; c.whole || !s.knowsRates() || s.reads.Rates(quota.Read) == (wire.Rates{}) {
		return 0, 0
	}
	for b, end := range c.ahead(chunk) {
		bytes := len(b.Bytes)
		if b.Compressed() {
			bytes = 0 // pieces are not compressed, so they would cost more
		}
		if part := c.session.reads.Part(int(b.Count), bytes); part < 1 && b.Count > 1 {
			return max(1, int(part*float64(b.Count))), end
		}
		break
	}
	return 0, 0
}

// batchEnd returns the last end of a batch that is not above offset, but at least that of the next batch.
func (c *cursor) batchEnd(chunk replica.Chunk, offset uint64) (last uint64) {
	for _, end := range c.ahead(chunk) {
		if last > 0 && end > offset {
			break
		}
		last = end
	}
	return cmp.Or(last, c.frameEnd)
}

// assemble appends the frame up to c.frameEnd. end is where it had to stop, or c.frameEnd.
func (c *cursor) assemble(dst []byte, chunk replica.Chunk, high uint64, piece int) (out []byte, end uint64, err error) {
	begin := len(dst)
	dst, at := wire.BeginRecords(dst, c.corr, &wire.RecordsHeader{
		Stream: c.part.Stream().ID, Partition: c.part.Number, LogStart: c.part.Start(),
		HighWatermark: high, First: c.next, Next: c.frameEnd,
	})
	empty := len(dst)
	wanted := wire.Selector{Filter: c.filter, From: c.next, To: c.frameEnd, Piece: piece, Limit: begin + 4 + c.session.frameLimit}
	for run := range chunk.Runs {
		if run.Base >= c.frameEnd {
			break
		}
		if c.filter == "" && piece == 0 && run.Base >= c.next && run.End <= c.frameEnd { // all of it is wanted, so no batch has to be looked at
			dst = run.AppendTo(dst)
			wanted.Batches += run.BatchCount
			wanted.Records += run.End - run.Base
			continue
		}
		if dst, end, err = wanted.AppendRun(dst, run.Run); err != nil || end < c.frameEnd && wanted.Full {
			return dst[:begin], end, err
		}
	}
	c.batches, c.records = wanted.Batches, wanted.Records
	if len(dst) == empty && c.frameEnd-c.announced < announceEvery {
		return dst[:begin], c.frameEnd, nil
	}
	return wire.EndRecords(dst, at), c.frameEnd, nil
}
