package consume

import (
	"errors"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// Scanner counts and visits the records that match Filters. It may read the disk, so no loop may use it.
type Scanner struct {
	Part    *replica.Partition
	Filters []string
	Except  []string // it leaves out the records that match these
	Budget  *int64   // how many more bytes it may read
	Bytes   uint64   // size of the records that were counted

	closed  bool // the partition is, so it tries no further range
	builder FrameBuilder
}

func (c *Scanner) matches(subject []byte) bool {
	return env.Matches(c.Filters, subject) && !env.Matches(c.Except, subject)
}

// Count returns the number of matching records in r, and where it had to stop.
func (c *Scanner) Count(r consumers.Range) (n, until uint64) {
	until = c.read(r, replica.ChunkBytes, func(_ int64, more uint64) bool {
		n += more
		return true
	})
	return n, until
}

// Oldest returns when the broker received the first matching record of the ranges, in Unix ms. If it does not find one within the budget, it
// returns the time of an earlier record; 0 if there is none. For a record in the object store, it returns the time of the last one in its object.
func (c *Scanner) Oldest(ranges []consumers.Range) (ms int64) {
	if len(ranges) > 0 && ranges[0].Start < uint64(c.Part.Raft.LocalStart()) { // a count does not read the object store
		if chunk := c.Part.Tier.State().Find(storage.Offset(ranges[0].Start)); chunk != nil {
			return c.Part.StoredAt(uint64(chunk.End-1), chunk.Time)
		}
	}
	found := false
	for _, r := range ranges {
		c.read(r, 1, func(received int64, n uint64) bool {
			ms = received
			found = n > 0
			return !found
		})
		if found {
			break
		}
	}
	return ms
}

// read calls visit for each run with records of r: when the broker received it, and how many of them match. It ends when visit returns
// false or the budget is used up, and returns where that was.
func (c *Scanner) read(r consumers.Range, chunk int, visit func(received int64, n uint64) bool) (until uint64) {
	return c.runs(r, chunk, func(run replica.Run, within consumers.Range) bool {
		n, err := c.inRun(run, within)
		return err == nil && visit(c.Part.StoredAt(run.Base, int64(run.Time)), n)
	})
}

// runs is read with the runs themselves. Only their records that are within the range count.
func (c *Scanner) runs(r consumers.Range, chunk int, visit func(run replica.Run, within consumers.Range) bool) (until uint64) {
	if r.Start >= r.End {
		return r.End
	}
	if *c.Budget <= 0 || c.closed {
		return r.Start
	}
	reader := c.Part.Survey(r.Start, false)
	defer reader.Close()
	for *c.Budget > 0 && reader.Position() < r.End {
		from := reader.Position()
		scanned := reader.Scanned()
		got, err := reader.Next(r.End, int(min(int64(chunk), *c.Budget)))
		if err != nil {
			c.closed = errors.Is(err, storage.ErrClosed)
			break
		}
		if reader.Position() == from {
			return r.End
		}
		*c.Budget -= reader.Scanned() - scanned + 1
		for run := range got.Runs {
			if !visit(run, consumers.Range{Start: from, End: r.End}) {
				return min(max(run.Base, from), r.End)
			}
		}
	}
	return min(reader.Position(), r.End)
}

// inRun returns how many records of a run are in r and match.
func (c *Scanner) inRun(run replica.Run, r consumers.Range) (n uint64, err error) {
	baseOffset := run.Base
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return n, err
		}
		rest = rest[len(b.Bytes):]
		from, to := max(baseOffset, r.Start), min(baseOffset+uint64(b.Span), r.End)
		switch {
		case from >= to, !b.Mixed() && !c.matches(b.Subject):
		case !b.Mixed() && !b.Filtered():
			n += to - from
			c.Bytes += uint64(len(b.Bytes)) * (to - from) / uint64(b.Count)
		default:
			raw, err := c.builder.Open(&b)
			if err != nil {
				return n, err
			}
			it := b.Iterate(raw)
			for rec := (wire.Record{}); it.Next(&rec); {
				at := baseOffset + uint64(rec.OffsetDelta)
				if at >= from && at < to && (!b.Mixed() || c.matches(rec.Subject)) {
					n++
					c.Bytes += uint64(len(b.Bytes)) / uint64(b.Count)
				}
			}
			if it.Err() != nil {
				return n, it.Err()
			}
		}
		baseOffset += uint64(b.Span)
	}
	return n, nil
}

// Each calls visit for the matching records of the ranges, until it returns false, the budget is used up or a record cannot be read. rec is
// only valid during the call.
func (c *Scanner) Each(ranges []consumers.Range, visit func(subject string, rec *replica.Record) bool) {
	more := true
	for _, r := range ranges {
		until := c.runs(r, 1, func(run replica.Run, within consumers.Range) bool {
			more = c.eachInRun(run, within, visit)
			return more
		})
		if !more || until < r.End {
			return
		}
	}
}

func (c *Scanner) eachInRun(run replica.Run, r consumers.Range, visit func(subject string, rec *replica.Record) bool) (more bool) {
	for baseOffset, rest := run.Base, run.Batches; len(rest) > 0 && baseOffset < r.End; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return false
		}
		if baseOffset+uint64(b.Span) > r.Start && (b.Mixed() || c.matches(b.Subject)) {
			raw, err := c.builder.Open(&b)
			if err != nil {
				return false
			}
			it := b.Iterate(raw)
			for rec := (wire.Record{}); it.Next(&rec); {
				at := baseOffset + uint64(rec.OffsetDelta)
				subject := b.Subject
				if b.Mixed() {
					subject = rec.Subject
				}
				if at >= r.Start && at < r.End && c.matches(subject) && !visit(string(subject), &replica.Record{Record: &rec, Offset: at, Stored: int64(run.Time)}) {
					return false
				}
			}
		}
		baseOffset += uint64(b.Span)
		rest = rest[len(b.Bytes):]
	}
	return true
}
