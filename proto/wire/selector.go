package wire

import (
	"cmp"
	"encoding/binary"
	"strings"
	"sync"
)

// Selector selects the records that a reader wants from stored batches, for a RECORDS frame. Set its exported fields
// before use.
type Selector struct {
	Filter   string // matches subjects; several filters are separated by line ends; empty selects every record
	From, To uint64 // wanted offsets: [From, To)
	Limit    int    // largest size of the output, in bytes; a first batch that is large may exceed it
	Now      int64  // leaves out records that have expired at this time, Unix ms; 0: none
	Deleting bool   // replaces expired records by tombstones (Record.Deletion), instead of leaving them out
	// Piece, if not 0, is the most records to take from one batch, not counting those below From, which are left out. If
	// the batch has more, its Span is cut to end before the first record that is not taken, and Full is set.
	Piece int
	// Allows selects among the subjects that Filter matches. Nil allows all.
	Allows func(subject []byte) bool

	Batches, Records uint64 // number of batches and records appended so far
	Full             bool   // the next batch did not fit

	dst   []byte
	run   Run
	whole int // size of the whole batches that are collected for run
}

// AppendRun appends the wanted parts of run to dst, as one or more runs. It copies whole batches
// unchanged. From a batch that also has unwanted subjects, it keeps only the wanted records. end is the
// offset up to which it has come: To, the end of run or, if Full is set, the first batch or record that did not fit.
func (s *Selector) AppendRun(dst []byte, run Run) (out []byte, end uint64, err error) {
	s.dst = dst
	s.run = run
	s.whole = 0
	offset := run.Base
	taken := 0
	for taken < len(run.Batches) && offset < s.To {
		b, err := ParseBatch(run.Batches[taken:])
		if err != nil {
			return s.dst, offset, err
		}
		next := offset + uint64(b.Span)
		want := next > s.From && (b.Mixed() || s.wants(b.Subject))
		if want && s.copiesUnchanged(&b) {
			s.Full = !s.fits(&b, s.whole+len(b.Bytes))
			if s.Full {
				break
			}
			if s.whole == 0 {
				s.run.Base = offset
			}
			s.whole += len(b.Bytes)
			s.count(b.Count)
		} else {
			s.appendWhole(run.Batches[:taken])
			if want {
				if span, err := s.appendPart(offset, &b); err != nil || s.Full {
					return s.dst, offset + uint64(span), err
				}
			}
		}
		taken += len(b.Bytes)
		offset = next
	}
	s.appendWhole(run.Batches[:taken])
	return s.dst, offset, nil
}

// copiesUnchanged reports whether a wanted batch can be copied without looking at its records.
func (s *Selector) copiesUnchanged(b *Batch) bool {
	wantsEveryRecord := s.wantsAll() || !b.Mixed()
	if s.Piece != 0 || !wantsEveryRecord {
		return false
	}
	if s.Now == 0 {
		return true
	}
	return !b.Compressed() && !MayExpire(b.records)
}

func (s *Selector) wantsAll() bool { return s.Filter == "" && s.Allows == nil }

func (s *Selector) wants(subject []byte) bool {
	return (s.Filter == "" || matchAny(s.Filter, subject)) && (s.Allows == nil || s.Allows(subject))
}

// fits reports whether the output has room for a run of size bytes, which ends with records of b.
func (s *Selector) fits(b *Batch, size int) bool {
	return len(s.dst)+runHead+size <= s.Limit || s.Batches == 0 && b.Large()
}

// matchAny reports whether one of the filters, which are separated by line ends, matches the subject.
func matchAny(filters string, subject []byte) bool {
	for {
		filter, rest, more := strings.Cut(filters, "\n")
		if Match(filter, subject) {
			return true
		}
		if !more {
			return false
		}
		filters = rest
	}
}

func (s *Selector) count(records uint32) {
	s.Batches++
	s.Records += uint64(records)
}

// appendWhole appends the collected whole batches as one run. They are at the end of seen.
func (s *Selector) appendWhole(seen []byte) {
	if s.whole > 0 {
		s.run.Batches = seen[len(seen)-s.whole:]
		s.dst = s.run.AppendTo(s.dst)
		s.whole = 0
	}
}

// runHead is the largest size of the fields before the batches of a run, in bytes.
const runHead = 4 * 10

// filterBuffers holds the raw records of a batch while it is filtered, and the result. A small batch may expand to
// MaxBatch.
type filterBuffers struct{ raw, part []byte }

var filterPool = sync.Pool{New: func() any { return new(filterBuffers) }}

// appendPart appends the wanted records of a batch, as a separate run. If it wants all, the batch stays as it is. If it
// sets Full, span is the number of offsets that it has covered.
func (s *Selector) appendPart(offset uint64, b *Batch) (span uint32, err error) {
	o := filterPool.Get().(*filterBuffers)
	defer filterPool.Put(o)
	raw, err := b.Raw(o.raw)
	if err != nil {
		return 0, err
	}
	if b.Compressed() {
		o.raw = raw[:0]
	}
	stored := int64(s.run.Time)
	left := s.Piece
	part, err := AppendDeleting(o.part[:0], b, raw, func(r *Record) bool {
		wanted := s.wants(r.Subject) && (s.Now == 0 || s.Deleting || !r.Expired(stored, s.Now))
		switch {
		case !wanted || s.Piece == 0:
			return wanted
		case offset+uint64(r.OffsetDelta) < s.From:
			return false
		case left == 0:
			span = cmp.Or(span, r.OffsetDelta)
			return false
		}
		left--
		return true
	}, stored, s.Now)
	o.part = part[:0]
	if err != nil || len(part) == 0 {
		return 0, err
	}
	s.Full = !s.fits(b, len(part))
	if s.Full {
		return 0, nil
	}
	s.Full = span > 0
	if s.Full {
		binary.LittleEndian.PutUint16(part[batchFixed+len(b.Subject):], uint16(span))
		seal(part)
	}
	if b, err := ParseBatch(part); err == nil {
		s.count(b.Count)
	}
	s.run.Base = offset
	s.run.Batches = part
	s.dst = s.run.AppendTo(s.dst)
	return span, nil
}
