package native

import (
	"math"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/usage"
	"github.com/tidewire/tidewire/proto/wire"
)

// cutNeeded reports whether a batch of the chunk has to be opened to find the records that the client may see. That is work for a reader
// goroutine.
func (c *cursor) cutNeeded(chunk replica.Chunk) bool {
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
	out, end, err := c.assemble(dst, chunk, high)
	if err == nil && end == c.frameEnd { // a frame that is large for the client's rate would block its whole team for long
		if part := c.session.meter.Part(usage.Read, int(c.records), len(out)-len(dst)); part < 1 && end > c.next {
			end = min(end, batchEnd(chunk, c.next+uint64(part*float64(end-c.next))))
		}
	}
	if err == nil && end < c.frameEnd {
		c.frameEnd = end
		out, _, err = c.assemble(dst, chunk, high)
	}
	return out, err
}

// batchEnd returns the end of the first batch of the chunk that ends after offset. A frame has whole batches.
func batchEnd(chunk replica.Chunk, offset uint64) uint64 {
	for run := range chunk.Runs {
		for end, rest := run.Base, run.Batches; len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil {
				break
			}
			if end, rest = end+uint64(b.Span), rest[len(b.Bytes):]; end > offset {
				return end
			}
		}
	}
	return math.MaxUint64
}

// assemble appends the frame up to c.frameEnd. end is where it had to stop, or c.frameEnd.
func (c *cursor) assemble(dst []byte, chunk replica.Chunk, high uint64) (out []byte, end uint64, err error) {
	begin := len(dst)
	dst, at := wire.BeginRecords(dst, c.corr, &wire.RecordsHeader{
		Stream: c.part.Stream().ID, Partition: c.part.Number, LogStart: c.part.Start(),
		HighWatermark: high, First: c.next, Next: c.frameEnd,
	})
	empty := len(dst)
	wanted := wire.Selector{Filter: c.filter, From: c.next, To: c.frameEnd, Limit: begin + 4 + c.session.frameLimit}
	for run := range chunk.Runs {
		if run.Base >= c.frameEnd {
			break
		}
		if c.filter == "" && run.Base >= c.next && run.End <= c.frameEnd { // all of it is wanted, so no batch has to be looked at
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
