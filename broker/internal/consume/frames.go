package consume

import (
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// frameTarget is the conversation that gets the frames.
type frameTarget struct {
	corr       uint32
	frameLimit int
}

// frameBuilder makes DELIVER frames. It has the buffers for records that have to be decompressed or cut out of their batch.
type frameBuilder struct{ raw, part []byte }

// open returns the records of a batch.
func (f *frameBuilder) open(b *wire.Batch) ([]byte, error) {
	raw, err := b.Raw(f.raw)
	if err == nil && b.Compressed() {
		f.raw = raw[:0]
	}
	return raw, err
}

// build appends to out DELIVER frames with the records of taken, which are in the chunk. Records that were delivered
// equally often share a frame. A batch of which the member gets all records travels as it is stored.
func (f *frameBuilder) build(out []byte, m frameTarget, h *wire.RecordsHeader, taken []consumers.Delivery, chunk replica.Chunk) (_ []byte, err error) {
	for i := 0; i < len(taken) && err == nil; {
		j := i + 1
		for j < len(taken) && taken[j].Deliveries == taken[i].Deliveries {
			j++
		}
		out, err = f.append(out, m, h, taken[i:j], chunk)
		i = j
	}
	return out, err
}

func (f *frameBuilder) append(out []byte, m frameTarget, h *wire.RecordsHeader, taken []consumers.Delivery, chunk replica.Chunk) ([]byte, error) {
	d := wire.DeliverHeader{Deliveries: taken[0].Deliveries, Records: *h}
	d.Records.First, d.Records.Next = taken[0].Offset, taken[len(taken)-1].Offset+1
	const runHead = 4 * 10 // the largest size of a run without its batches
	at, empty := 0, 0
	begin := func() {
		out, at = wire.BeginDeliver(out, m.corr, &d)
		empty = len(out)
	}
	begin()
	for stored := range chunk.Runs {
		if len(taken) == 0 {
			break
		}
		run := stored.Run
		base := stored.Base
		region := stored.Batches
		whole, from := 0, 0 // of region, the whole batches that the run has; they begin at from
		endRun := func() {
			if whole > 0 {
				run.Batches = region[from : from+whole]
				out = run.AppendTo(out)
				whole = 0
			}
		}
		for pos := 0; pos < len(region) && len(taken) > 0; {
			b, err := wire.ParseBatch(region[pos:])
			if err != nil {
				return out, err
			}
			end := base + uint64(b.Span)
			n := 0
			for n < len(taken) && taken[n].Offset < end {
				n++
			}
			size := len(b.Bytes)
			cut := n > 0 && n < int(b.Count)
			if cut {
				endRun()
				if err := f.cut(&b, base, taken[:n]); err != nil {
					return out, err
				}
				size = len(f.part)
			}
			overflows := len(out)+whole+runHead+size-at > m.frameLimit
			hasRecords := whole > 0 || len(out) > empty
			if n > 0 && overflows && hasRecords {
				endRun()
				out = wire.EndRecords(out, at)
				begin()
			}
			switch {
			case n == 0:
				endRun()
			case cut:
				run.Base = base
				run.Batches = f.part
				out = run.AppendTo(out)
			default:
				if whole == 0 {
					run.Base = base
					from = pos
				}
				whole += size
			}
			taken = taken[n:]
			pos += len(b.Bytes)
			base = end
		}
		endRun()
	}
	return wire.EndRecords(out, at), nil
}

// cut makes a batch of the wanted records of b, in f.part.
func (f *frameBuilder) cut(b *wire.Batch, base uint64, wanted []consumers.Delivery) error {
	raw, err := f.open(b)
	if err != nil {
		return err
	}
	f.part, err = wire.AppendFiltered(f.part[:0], b, raw, func(r *wire.Record) bool {
		if len(wanted) == 0 || base+uint64(r.OffsetDelta) != wanted[0].Offset {
			return false
		}
		wanted = wanted[1:]
		return true
	})
	return err
}
