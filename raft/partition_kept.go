package raft

import (
	"encoding/binary"
	"sync"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Compaction and erasure remove single records from entries. What remains of an entry is one or more "parts", each with
// consecutive offsets (internal/entryfmt/kept.go).

const (
	// partBytes is about the largest size of a part with several batches. With small parts, a single record can be read
	// quickly.
	partBytes = 4 << 10

	batchCountAt  = 2  // the position of the number of batches in a part's header
	recordCountAt = 10 // the position of the number of records in a batch's header (proto/wire)
)

// thinBuffers holds the raw records of a batch, and what is left of an entry.
type thinBuffers struct{ raw, out []byte }

var thinPool = sync.Pool{New: func() any { return new(thinBuffers) }}

// Thinning says which records stay when entries are compacted.
type Thinning struct {
	// Keep reports whether a record stays. The record is valid only until Keep returns. Required.
	Keep func(storage.Offset, *wire.Record) bool
	// Strip reports whether a tombstone replaces the record that Keep has just accepted. That record must have a TTL
	// and a value of over 3 bytes, so that the tombstone fits. Its batch is always rewritten. Default: none is
	// replaced.
	Strip func(storage.Offset) bool
	// Stuck is called if a batch stays unchanged although Keep refused some of its records, because the compressed
	// batch would be no smaller without them. from is the batch's first offset. Default: none.
	Stuck func(from storage.Offset)
	// All removes all records that Keep refuses, even if a compressed batch gets larger. Stuck is then never called.
	All bool
	// Damaged is called for each damaged range of a segment that is rewritten. It calls add with entries of another
	// replica (Records), of which Keep then chooses the records. Default: damage is an error.
	Damaged func(damage *storage.CorruptError, add func(storage.Entry) error) error
}

// Thin removes records from an entry of a partition. It calls part for each part of the entry that is left, with the
// number of its records. The payload of a part is valid only until part returns.
//
// Errors: ErrFormat; those of part.
func (t *Thinning) Thin(e storage.Entry, part func(e storage.Entry, records uint32) error) error {
	buffers := thinPool.Get().(*thinBuffers)
	defer thinPool.Put(buffers)
	// The current part is in out, and covers the offsets [base, offset). batches and records count its contents.
	out := newPart(buffers.out)
	batches := 0
	records := uint32(0)
	base := e.Base
	offset := e.Base
	defer func() { buffers.out = out[:0] }()
	// endPart passes on the part in out, unless it is empty.
	endPart := func() error {
		if batches == 0 {
			return nil
		}
		binary.LittleEndian.PutUint32(out[batchCountAt:], uint32(batches))
		p := e
		p.Base = base
		p.Records = uint32(offset - base)
		p.Payload = out
		return part(p, records)
	}
	for rest := Batches(e); len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return rpc.Malformed("entry", "batch at offset %d: %v", offset, err)
		}
		rest = rest[len(b.Bytes):]
		raw, err := buffers.unpack(&b)
		if err != nil {
			return rpc.Malformed("entry", "batch at offset %d: %v", offset, err)
		}
		before := len(out)
		mustRewrite := t.All
		keep := func(r *wire.Record) bool { return t.Keep(offset+storage.Offset(r.OffsetDelta), r) }
		strip := func(r *wire.Record) bool {
			stripped := t.Strip != nil && t.Strip(offset+storage.Offset(r.OffsetDelta))
			mustRewrite = mustRewrite || stripped
			return stripped
		}
		out, err = wire.AppendStripping(out, &b, raw, keep, strip)
		switch {
		case err != nil:
			return rpc.Malformed("entry", "batch at offset %d: %v", offset, err)
		case len(out) == before: // nothing is left of the batch
			if err := endPart(); err != nil {
				return err
			}
			out = newPart(out)
			batches = 0
			records = 0
			base = offset + storage.Offset(b.Span)
		default:
			// A compressed batch can grow when records are removed. It then stays as it was, if that is allowed.
			kept := binary.LittleEndian.Uint16(out[before+recordCountAt:])
			noSmaller := kept < uint16(b.Count) && len(out)-before >= len(b.Bytes)
			if noSmaller && !mustRewrite {
				out = append(out[:before], b.Bytes...)
				if t.Stuck != nil {
					t.Stuck(offset)
				}
			}
			batches++
			records += uint32(binary.LittleEndian.Uint16(out[before+recordCountAt:]))
		}
		offset += storage.Offset(b.Span)
		if len(out) >= partBytes && len(rest) > 0 {
			if err := endPart(); err != nil {
				return err
			}
			out = newPart(out)
			batches = 0
			records = 0
			base = offset
		}
	}
	return endPart()
}

// newPart resets b to the header of a part without batches.
func newPart(b []byte) []byte {
	return append(b[:0], entryfmt.KeptVersion, entryfmt.KindKept, 0, 0, 0, 0)
}

// unpack returns the raw records of a batch, which may be in the buffer.
func (o *thinBuffers) unpack(b *wire.Batch) ([]byte, error) {
	raw, err := b.Raw(o.raw)
	if err == nil && b.Compressed() {
		o.raw = raw[:0]
	}
	return raw, err
}
