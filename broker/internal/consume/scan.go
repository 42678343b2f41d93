package consume

import (
	"errors"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// scanner reads the log to count or visit the records that match filters, within a budget of bytes. It may read the
// disk, so no event loop may use it.
type scanner struct {
	part    *replica.Partition
	filters []string
	except  []string // it leaves out the records that match these
	budget  *int64   // how many more bytes it may read
	bytes   uint64   // size of the records that were counted

	closed  bool // the partition is closed, so it tries no further range
	builder frameBuilder
}

func (s *scanner) matches(subject []byte) bool {
	return env.Matches(s.filters, subject) && !env.Matches(s.except, subject)
}

// count returns the number of matching records in r, and where it had to stop.
func (s *scanner) count(r consumers.Range) (n, until uint64) {
	until = s.read(r, replica.ChunkBytes, func(_ int64, more uint64) bool {
		n += more
		return true
	})
	return n, until
}

// oldest returns when the broker received the first matching record of the ranges, in Unix ms. If it does not find one
// within the budget, it returns the time of an earlier record; 0 if there is none. For a record in the object store, it
// returns the time of the last one in its object.
func (s *scanner) oldest(ranges []consumers.Range) (ms int64) {
	if len(ranges) > 0 && ranges[0].Start < uint64(s.part.Raft.LocalStart()) { // a count does not read the object store
		if chunk := s.part.Tier.State().Find(storage.Offset(ranges[0].Start)); chunk != nil {
			return s.part.StoredAt(uint64(chunk.End-1), chunk.Time)
		}
	}
	found := false
	for _, r := range ranges {
		s.read(r, 1, func(received int64, n uint64) bool {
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

// read calls visit for each run of batches with records of r, with the time at which the broker received it, and the
// number of matching records. It reads about chunkBytes at a time; 1 means a single entry. It ends when visit returns
// false or the budget is used up, and returns the offset at which it stopped.
func (s *scanner) read(r consumers.Range, chunkBytes int, visit func(received int64, n uint64) bool) (until uint64) {
	return s.visitRuns(r, chunkBytes, func(run replica.Run, within consumers.Range) bool {
		n, err := s.countInRun(run, within)
		return err == nil && visit(s.part.StoredAt(run.Base, int64(run.Time)), n)
	})
}

// visitRuns calls visit for each run of batches with records of r, and ends as read does. A run may have records
// outside the range within, which visit must ignore.
func (s *scanner) visitRuns(r consumers.Range, chunkBytes int,
	visit func(run replica.Run, within consumers.Range) bool) (until uint64) {
	if r.Start >= r.End {
		return r.End
	}
	if *s.budget <= 0 || s.closed {
		return r.Start
	}
	const withHidden = false
	reader := s.part.Survey(r.Start, withHidden)
	defer reader.Close()
	for *s.budget > 0 && reader.Position() < r.End {
		from := reader.Position()
		scanned := reader.Scanned()
		got, err := reader.Next(r.End, int(min(int64(chunkBytes), *s.budget)))
		if err != nil {
			s.closed = errors.Is(err, storage.ErrClosed)
			break
		}
		if reader.Position() == from {
			// The reader found nothing more below r.End, so the range is complete.
			return r.End
		}
		*s.budget -= reader.Scanned() - scanned + 1 // at least 1, so that the budget bounds the number of reads too
		for run := range got.Runs {
			if !visit(run, consumers.Range{Start: from, End: r.End}) {
				return min(max(run.Base, from), r.End)
			}
		}
	}
	return min(reader.Position(), r.End)
}

// countInRun returns how many records of a run are in r and match.
func (s *scanner) countInRun(run replica.Run, r consumers.Range) (n uint64, err error) {
	baseOffset := run.Base
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return n, err
		}
		rest = rest[len(b.Bytes):]
		from := max(baseOffset, r.Start)
		to := min(baseOffset+uint64(b.Span), r.End)
		switch {
		case from >= to, !b.Mixed() && !s.matches(b.Subject): // no record counts
		case !b.Mixed() && !b.Filtered(): // all records in range count
			n += to - from
			s.bytes += uint64(len(b.Bytes)) * (to - from) / uint64(b.Count)
		default:
			raw, err := s.builder.open(&b)
			if err != nil {
				return n, err
			}
			it := b.Iterate(raw)
			for rec := (wire.Record{}); it.Next(&rec); {
				at := baseOffset + uint64(rec.OffsetDelta)
				if at < from || at >= to {
					continue
				}
				if !b.Mixed() || s.matches(rec.Subject) {
					n++
					s.bytes += uint64(len(b.Bytes)) / uint64(b.Count)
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

// each calls visit for the matching records of the ranges, until it returns false, the budget is used up or a record
// cannot be read. rec is only valid during the call.
func (s *scanner) each(ranges []consumers.Range, visit func(subject string, rec *replica.Record) bool) {
	more := true
	for _, r := range ranges {
		until := s.visitRuns(r, 1, func(run replica.Run, within consumers.Range) bool {
			more = s.eachInRun(run, within, visit)
			return more
		})
		if !more || until < r.End {
			return
		}
	}
}

// eachInRun calls visit for the matching records of a run that are in r. It returns false if visit does, or after an
// error.
func (s *scanner) eachInRun(run replica.Run, r consumers.Range,
	visit func(subject string, rec *replica.Record) bool) (more bool) {
	baseOffset := run.Base
	for rest := run.Batches; len(rest) > 0 && baseOffset < r.End; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return false
		}
		mayMatch := b.Mixed() || s.matches(b.Subject)
		if baseOffset+uint64(b.Span) > r.Start && mayMatch {
			raw, err := s.builder.open(&b)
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
				wanted := at >= r.Start && at < r.End && s.matches(subject)
				if wanted && !visit(string(subject), &replica.Record{Record: &rec, Offset: at, Stored: int64(run.Time)}) {
					return false
				}
			}
		}
		baseOffset += uint64(b.Span)
		rest = rest[len(b.Bytes):]
	}
	return true
}
