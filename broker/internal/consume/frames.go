package consume

import (
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// frameTarget says where DELIVER frames go: the correlation ID of the member's request, and its largest frame.
type frameTarget struct {
	corr       uint32
	frameLimit int
}

// frameBuilder builds the DELIVER frames of a queue. It reuses its buffers.
type frameBuilder struct {
	raw  []byte // the decompressed records of a batch
	part []byte // a batch with only some of the records of a stored one
}

// open returns the encoded records of a batch, decompressed if necessary.
func (f *frameBuilder) open(b *wire.Batch) ([]byte, error) {
	raw, err := b.Raw(f.raw)
	if err == nil && b.Compressed() {
		f.raw = raw[:0]
	}
	return raw, err
}

// build appends DELIVER frames with the records of taken, which are in the chunk, to out. Neighbouring records with the
// same delivery count share a frame. If the member gets all records of a batch, the batch is sent as stored.
func (f *frameBuilder) build(out []byte, target frameTarget, h *wire.RecordsHeader,
	taken []consumers.Delivery, chunk replica.Chunk) (_ []byte, err error) {
	for i := 0; i < len(taken) && err == nil; {
		j := i + 1
		for j < len(taken) && taken[j].Deliveries == taken[i].Deliveries {
			j++
		}
		out, err = f.appendFrames(out, target, h, taken[i:j], chunk)
		i = j
	}
	return out, err
}

// appendFrames appends frames for records with the same delivery count. It begins a new frame at target.frameLimit.
//
// A frame consists of runs, and a run of consecutive batches. So a batch of which the member gets nothing ends the
// current run, and one of which it gets only some records is rebuilt, and has a run of its own.
func (f *frameBuilder) appendFrames(out []byte, target frameTarget, h *wire.RecordsHeader,
	taken []consumers.Delivery, chunk replica.Chunk) ([]byte, error) {
	d := wire.DeliverHeader{Deliveries: taken[0].Deliveries, Records: *h}
	d.Records.First = taken[0].Offset
	d.Records.Next = taken[len(taken)-1].Offset + 1
	const runHead = 4 * 10 // the largest size of a run without its batches
	frameStart := 0        // the position of the current frame in out
	emptyLen := 0          // the length of out while that frame has no records
	beginFrame := func() {
		out, frameStart = wire.BeginDeliver(out, target.corr, &d)
		emptyLen = len(out)
	}
	beginFrame()
	for stored := range chunk.Runs {
		if len(taken) == 0 {
			break
		}
		run := stored.Run
		base := stored.Base
		region := stored.Batches
		// region[from:from+pending] has complete batches that endRun has yet to append to out.
		from := 0
		pending := 0
		endRun := func() {
			if pending > 0 {
				run.Batches = region[from : from+pending]
				out = run.AppendTo(out)
				pending = 0
			}
		}
		for pos := 0; pos < len(region) && len(taken) > 0; {
			b, err := wire.ParseBatch(region[pos:])
			if err != nil {
				return out, err
			}
			end := base + uint64(b.Span)
			wanted := 0 // how many records of this batch the member gets
			for wanted < len(taken) && taken[wanted].Offset < end {
				wanted++
			}
			size := len(b.Bytes)
			partial := wanted > 0 && wanted < int(b.Count)
			if partial {
				endRun()
				if err := f.cut(&b, base, taken[:wanted]); err != nil {
					return out, err
				}
				size = len(f.part)
			}
			overflows := len(out)+pending+runHead+size-frameStart > target.frameLimit
			hasRecords := pending > 0 || len(out) > emptyLen
			if wanted > 0 && overflows && hasRecords {
				endRun()
				out = wire.EndRecords(out, frameStart)
				beginFrame()
			}
			switch {
			case wanted == 0:
				endRun()
			case partial:
				run.Base = base
				run.Batches = f.part
				out = run.AppendTo(out)
			default:
				if pending == 0 {
					run.Base = base
					from = pos
				}
				pending += size
			}
			taken = taken[wanted:]
			pos += len(b.Bytes)
			base = end
		}
		endRun()
	}
	return wire.EndRecords(out, frameStart), nil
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
