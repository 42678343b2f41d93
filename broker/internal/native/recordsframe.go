package native

import (
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// entriesEnd is the offset after the last record of entries; next if there are no entries.
func entriesEnd(entries []storage.Entry, next uint64) uint64 {
	if n := len(entries); n > 0 {
		return uint64(entries[n-1].Base) + uint64(entries[n-1].Records)
	}
	return next
}

// cutNeeded reports whether a batch of entries has to be opened to find the records that the client may see. That is work for a reader
// goroutine.
func (c *cursor) cutNeeded(entries []storage.Entry) bool {
	if c.part.Erasures.Expire.Load() {
		return true
	}
	if c.filter == "" && c.readCheck() == nil {
		return false
	}
	for _, e := range entries {
		for rest := raft.Batches(e); len(rest) > 0; {
			b, err := wire.ParseBatch(rest)
			if err != nil || b.Mixed() {
				return true
			}
			rest = rest[len(b.Bytes):]
		}
	}
	return false
}

// build appends to dst a RECORDS frame with the wanted records of entries, or nothing if none are wanted. Filtering can make batches
// larger, so the frame may exceed the client's limit. Then the next frame takes the rest, which begins at c.frameEnd.
func (c *cursor) build(dst []byte, entries []storage.Entry, high uint64) ([]byte, error) {
	if check := c.readCheck(); check != nil {
		for _, e := range entries {
			if err := check.batches(raft.Batches(e)); err != nil {
				return dst, err
			}
		}
	}
	out, end, err := c.assemble(dst, entries, high)
	if err == nil && end < c.frameEnd {
		c.frameEnd, c.stale = end, true
		out, _, err = c.assemble(dst, entries, high)
	}
	return out, err
}

// assemble appends the frame up to c.frameEnd. end is where it had to stop, or c.frameEnd.
func (c *cursor) assemble(dst []byte, entries []storage.Entry, high uint64) (out []byte, end uint64, err error) {
	begin := len(dst)
	dst, at := wire.BeginRecords(dst, c.corr, &wire.RecordsHeader{
		Stream: c.part.Stream().ID, Partition: c.part.Number, LogStart: uint64(c.part.Raft.LogStart()),
		HighWatermark: high, First: c.next, Next: c.frameEnd,
	})
	empty := len(dst)
	wanted := wire.Selector{Filter: c.filter, From: c.next, To: c.frameEnd, Limit: begin + 4 + c.session.frameLimit,
		Now: c.part.ExpiredBy(), Deleting: c.part.Latest != nil}
	for _, e := range entries {
		run := wire.Run{Base: uint64(e.Base), Epoch: uint64(e.Term), Time: uint64(e.Time), Batches: raft.Batches(e)}
		if len(run.Batches) == 0 { // a restored entry for offsets that were free
			continue
		}
		if c.filter == "" && wanted.Now == 0 && run.Base >= c.next { // all of it is wanted, so no batch has to be looked at
			dst = run.AppendTo(dst)
			wanted.Batches += uint64(raft.BatchCount(e))
			wanted.Records += uint64(e.Records)
			continue
		}
		if dst, end, err = wanted.AppendRun(dst, run); err != nil || end < c.frameEnd && wanted.Full {
			return dst[:begin], end, err
		}
	}
	c.batches, c.records = wanted.Batches, wanted.Records
	if len(dst) == empty && c.frameEnd-c.announced < announceEvery {
		return dst[:begin], c.frameEnd, nil
	}
	return wire.EndRecords(dst, at), c.frameEnd, nil
}
