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
func (c *deliveredRecords) begin(d delivered, from uint64) {
	c.d = d
	c.from = from
	c.runs = d.runs
	c.batches = nil
	c.inBatch = false
}

// endLocked ends the frame, and drops all references to it, so that an idle member does not keep its memory.
func (c *deliveredRecords) endLocked() {
	c.d.doneLocked()
	if c.d.cost > 0 {
		c.subject.seen = nil
	}
	*c = deliveredRecords{subject: c.subject}
}

// next sets r to the next record. ok is false after the last one. After an error that matches ErrMalformed, next
// continues after the records that do not decode. After ErrChecksum, the frame is of no use.
func (c *deliveredRecords) next(r *Record) (ok bool, err error) {
	for {
		for c.inBatch && c.it.Next(&c.record) {
			rec := &c.record
			offset := c.base + uint64(rec.OffsetDelta)
			if offset < c.from {
				continue
			}
			*r = Record{
				Stream:    c.d.session.p.stream.name,
				Subject:   c.subject.string(rec.Subject),
				Partition: c.d.header.Partition,
				Offset:    offset,
				Epoch:     c.run.Epoch,
				Key:       rec.Key,
				Value:     rec.Value,
				time:      rec.Time,
				stored:    int64(c.run.Time),
				streamID:  c.d.header.Stream,
			}
			if rec.HeaderCount() > 0 {
				own := *rec
				r.raw = &own
			}
			return true, nil
		}
		switch {
		case c.inBatch:
			c.inBatch = false
			first := c.base
			c.base += uint64(c.batch.Span)
			if err := c.it.Err(); err != nil {
				return false, c.unreadable(first, err)
			}
		case len(c.batches) > 0:
			c.batch, err = wire.ParseBatch(c.batches)
			if err == nil {
				err = c.batch.Verify()
			}
			if err != nil {
				return false, c.damaged(err)
			}
			c.batches = c.batches[len(c.batch.Bytes):]
			if end := c.base + uint64(c.batch.Span); end <= c.from {
				c.base = end
				continue
			}
			raw, err := c.batch.Raw(nil)
			if err != nil {
				first := c.base
				c.base += uint64(c.batch.Span)
				return false, c.unreadable(first, err)
			}
			c.it = c.batch.Iterate(raw)
			c.inBatch = true
		case len(c.runs) > 0:
			c.run, c.runs, err = wire.NextRun(c.runs)
			if err != nil {
				return false, c.damaged(err)
			}
			c.base = c.run.Base
			c.batches = c.run.Batches
		default:
			return false, nil
		}
	}
}

// damaged abandons the rest of the frame, and returns the error for bytes that were corrupted.
func (c *deliveredRecords) damaged(err error) error {
	c.runs = nil
	c.batches = nil
	return &Error{
		Code:    wire.CodeBadChecksum,
		About:   c.d.session.p.about(),
		Message: fmt.Sprintf("records of %s from offset %d on arrived corrupt", c.d.session.p, c.base),
		Err:     err,
	}
}

// unreadable returns the error for an intact batch, beginning at offset first, whose records do not decode.
func (c *deliveredRecords) unreadable(first uint64, err error) error {
	return &Error{
		Code: wire.CodeMalformed,
		Err:  err,
		Message: fmt.Sprintf("the records of %s from offset %d to %d were published malformed",
			c.d.session.p, max(first, c.from), c.base-1),
	}
}

// damage remembers where a frame arrived corrupt.
type damage struct {
	p      *memberPart
	offset uint64
}

// check handles an error of deliveredRecords.next, and returns the error for the application. If records arrived corrupt,
// it restarts the session so that the node sends them again, and returns nil unless the same place was corrupt before.
func (d *damage) check(c *deliveredRecords, err error) error {
	if !errors.Is(err, ErrChecksum) {
		return err
	}
	p := c.d.session.p
	again := d.p == p && d.offset == c.base
	d.p = p
	d.offset = c.base
	p.m.c.cfg.logger.Warn("requesting corrupt records again", "error", err)
	p.m.mu.Lock()
	c.d.session.restartLocked(false)
	p.m.mu.Unlock()
	if again {
		return err
	}
	return nil
}
