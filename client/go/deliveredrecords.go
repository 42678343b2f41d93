package client

import (
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/proto/wire"
)

// deliveredRecords iterates over the records in one frame that a member of a consumer has received.
type deliveredRecords struct {
	d       delivered
	from    uint64 // records below this offset are not wanted
	runs    []byte // not read yet
	run     wire.Run
	base    uint64 // offset of the next batch in run
	batches []byte // of run, not read yet
	batch   wire.Batch
	inBatch bool
	it      wire.Iterator
	record  wire.Record
	subject subjects
}

// begin starts with the next frame.
func (dr *deliveredRecords) begin(d delivered, from uint64) {
	dr.d = d
	dr.from = from
	dr.runs = d.runs
	dr.batches = nil
	dr.inBatch = false
}

// endLocked ends the frame, and drops all references to it, so that an idle member does not keep its memory.
func (dr *deliveredRecords) endLocked() {
	dr.d.doneLocked()
	if dr.d.cost > 0 {
		dr.subject.seen = nil
	}
	*dr = deliveredRecords{subject: dr.subject}
}

// next sets r to the next record. ok is false after the last one. After an error that matches ErrMalformed, next
// continues after the records that do not decode. After ErrChecksum, the frame is of no use.
func (dr *deliveredRecords) next(r *Record) (ok bool, err error) {
	for {
		for dr.inBatch && dr.it.Next(&dr.record) {
			rec := &dr.record
			offset := dr.base + uint64(rec.OffsetDelta)
			if offset < dr.from {
				continue
			}
			*r = Record{
				Stream:    dr.d.session.p.stream.name,
				Subject:   dr.subject.string(rec.Subject),
				Partition: dr.d.header.Partition,
				Offset:    offset,
				Epoch:     dr.run.Epoch,
				Key:       rec.Key,
				Value:     rec.Value,
				time:      rec.Time,
				stored:    int64(dr.run.Time),
				streamID:  dr.d.header.Stream,
			}
			if rec.HeaderCount() > 0 {
				own := *rec
				r.raw = &own
			}
			return true, nil
		}
		switch {
		case dr.inBatch:
			dr.inBatch = false
			first := dr.base
			dr.base += uint64(dr.batch.Span)
			if err := dr.it.Err(); err != nil {
				return false, dr.unreadable(first, err)
			}
		case len(dr.batches) > 0:
			dr.batch, err = wire.ParseBatch(dr.batches)
			if err == nil {
				err = dr.batch.Verify()
			}
			if err != nil {
				return false, dr.damaged(err)
			}
			dr.batches = dr.batches[len(dr.batch.Bytes):]
			if end := dr.base + uint64(dr.batch.Span); end <= dr.from {
				dr.base = end
				continue
			}
			raw, err := dr.batch.Raw(nil)
			if err != nil {
				first := dr.base
				dr.base += uint64(dr.batch.Span)
				return false, dr.unreadable(first, err)
			}
			dr.it = dr.batch.Iterate(raw)
			dr.inBatch = true
		case len(dr.runs) > 0:
			dr.run, dr.runs, err = wire.NextRun(dr.runs)
			if err != nil {
				return false, dr.damaged(err)
			}
			dr.base = dr.run.Base
			dr.batches = dr.run.Batches
		default:
			return false, nil
		}
	}
}

// damaged abandons the rest of the frame, and returns the error for bytes that were corrupted.
func (dr *deliveredRecords) damaged(err error) error {
	dr.runs = nil
	dr.batches = nil
	return &Error{
		Code:    wire.CodeBadChecksum,
		About:   dr.d.session.p.about(),
		Message: fmt.Sprintf("records of %s from offset %d on arrived corrupt", dr.d.session.p, dr.base),
		Err:     err,
	}
}

// unreadable returns the error for an intact batch, beginning at offset first, whose records do not decode.
func (dr *deliveredRecords) unreadable(first uint64, err error) error {
	return &Error{
		Code: wire.CodeMalformed,
		Err:  err,
		Message: fmt.Sprintf("the records of %s from offset %d to %d were published malformed",
			dr.d.session.p, max(first, dr.from), dr.base-1),
	}
}

// damage remembers where a frame arrived corrupt.
type damage struct {
	p      *memberPart
	offset uint64
}

// check handles an error of deliveredRecords.next, and returns the error for the application. If records arrived corrupt,
// it restarts the session so that the node sends them again, and returns nil unless the same place was corrupt before.
func (d *damage) check(dr *deliveredRecords, err error) error {
	if !errors.Is(err, ErrChecksum) {
		return err
	}
	p := dr.d.session.p
	again := d.p == p && d.offset == dr.base
	d.p = p
	d.offset = dr.base
	p.m.c.cfg.logger.Warn("requesting corrupt records again", "error", err)
	p.m.mu.Lock()
	dr.d.session.restartLocked(false)
	p.m.mu.Unlock()
	if again {
		return err
	}
	return nil
}
