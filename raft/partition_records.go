package raft

import (
	"encoding/binary"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Records calls visit for each record of an entry, with its offset. The record is valid only until visit returns.
// Error: ErrFormat.
func Records(e storage.Entry, visit func(storage.Offset, *wire.Record)) error {
	return RecordsFrom(e, 0, func(at storage.Offset, r *wire.Record) bool {
		visit(at, r)
		return true
	})
}

// RecordsFrom calls visit for the records of an entry from an offset on, until visit returns false. It unpacks only the
// batches that it needs.
func RecordsFrom(e storage.Entry, from storage.Offset, visit func(storage.Offset, *wire.Record) bool) error {
	o := thinPool.Get().(*thinBuffers)
	defer thinPool.Put(o)
	r := new(wire.Record)
	return eachBatch(e, func(offset storage.Offset, b *wire.Batch) (bool, error) {
		if offset+storage.Offset(b.Span) <= from {
			return true, nil
		}
		raw, err := o.unpack(b)
		if err != nil {
			return false, err
		}
		it := b.Iterate(raw)
		for it.Next(r) {
			if at := offset + storage.Offset(r.OffsetDelta); at >= from && !visit(at, r) {
				return false, nil
			}
		}
		return true, it.Err()
	})
}

// Single returns a run with only the record at an offset, or nil if the entry does not have the record or wanted
// refuses it. Error: ErrFormat.
func Single(e storage.Entry, at storage.Offset, wanted func(*wire.Record) bool) (run *wire.Run, err error) {
	o := thinPool.Get().(*thinBuffers)
	defer thinPool.Put(o)
	err = eachBatch(e, func(offset storage.Offset, b *wire.Batch) (more bool, err error) {
		if at >= offset+storage.Offset(b.Span) {
			return true, nil
		}
		raw, err := o.unpack(b)
		if err != nil {
			return false, err
		}
		o.out, err = wire.AppendFiltered(o.out[:0], b, raw, func(r *wire.Record) bool {
			return offset+storage.Offset(r.OffsetDelta) == at && wanted(r)
		})
		if len(o.out) > 0 {
			run = &wire.Run{
				Base:    uint64(offset),
				Epoch:   uint64(e.Term),
				Time:    uint64(e.Time),
				Batches: slices.Clone(o.out),
			}
		}
		return false, err
	})
	return run, err
}

// eachBatch calls visit for the batches of an entry, until it returns false.
func eachBatch(e storage.Entry, visit func(storage.Offset, *wire.Batch) (bool, error)) error {
	offset := e.Base
	for rest := Batches(e); len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		more := false
		if err == nil {
			more, err = visit(offset, &b)
		}
		if err != nil {
			return rpc.Malformed("entry", "batch at offset %d: %v", offset, err)
		}
		if !more {
			return nil
		}
		rest = rest[len(b.Bytes):]
		offset += storage.Offset(b.Span)
	}
	return nil
}

// EntryOf converts a run of records into an entry, in the format of a compacted one. It copies the batches. Error:
// ErrFormat.
func EntryOf(run *wire.Run) (storage.Entry, error) {
	payload := newPart(make([]byte, 0, entryfmt.KeptHeaderBytes+len(run.Batches)))
	e := storage.Entry{
		Base:    storage.Offset(run.Base),
		Term:    storage.Term(run.Epoch),
		Time:    int64(run.Time),
		Payload: append(payload, run.Batches...),
	}
	batches := uint32(0)
	for rest := run.Batches; len(rest) > 0; batches++ {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return storage.Entry{}, rpc.Malformed("entry", "batch at offset %d: %v", run.Base+uint64(e.Records), err)
		}
		e.Records += uint32(b.Span)
		rest = rest[len(b.Bytes):]
	}
	binary.LittleEndian.PutUint32(e.Payload[batchCountAt:], batches)
	return e, nil
}
