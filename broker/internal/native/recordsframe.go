package native

import (
	"github.com/tidewire/tidewire/broker/internal/replica"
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
// larger, so the frame may exceed the client's limit. Then the next frame takes the rest, which begins at c.frameEnd.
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
	if err == nil && end < c.frameEnd {
		c.frameEnd = end
		out, _, err = c.assemble(dst, chunk, high)
	}
	return out, err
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
		if c.filter == "" && run.Base >= c.next { // all of it is wanted, so no batch has to be looked at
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
