// Package timeindex finds records by their own timestamps, which may be in any order. It does no I/O itself.
//
// An Index divides a log into spans of about SpanBytes, and has the highest timestamp of each. A search reads only the
// spans that reach its time, and those that are not indexed yet. Committed records are only ever removed, so the
// timestamp of a span stays an upper bound after compaction, erasure and expiry.
//
// An encoded Index has little-endian integers:
//
//	Version u8 = 1 | Generation u64 | for each span, ascending: Start u64 | End u64 | Newest i64 | Bytes i64
package timeindex

import (
	"context"
	"encoding/binary"
	"math"
	"slices"
	"sort"
	"sync"
)

const (
	// SpanBytes is about how many bytes of the log a span covers, until there are maxSpans.
	SpanBytes = 1 << 20
	// maxSpans limits an index to 512 KiB. Beyond it, spans are merged.
	maxSpans = 1 << 14
	// saveFactor is how many bytes of the log are indexed for each byte of the index that is saved.
	saveFactor = 128

	version   = 1  // of the encoding
	headBytes = 9  // the version and the generation
	spanSize  = 32 // of an encoded Span, in bytes
)

// These values of Span.Newest are no timestamps.
const (
	Empty   = math.MinInt64 // the span has no records
	Unknown = math.MaxInt64 // its records cannot be read
)

// Span describes the offsets [Start, End).
type Span struct {
	Start, End uint64
	Newest     int64 // no record has a higher timestamp; Unix ms
	Bytes      int64
}

// Log is what an Index describes.
type Log interface {
	// Measure returns a span of about SpanBytes that starts at from, and ends after that, at limit at the latest.
	Measure(from, limit uint64) (Span, error)
}

// Index is safe for concurrent use. The zero value is empty.
type Index struct {
	mu      sync.Mutex
	spans   []Span // ascending and disjoint, maybe with gaps
	unsaved int64  // bytes that were measured since Unsaved last returned something
}

// Search calls visit, in order, for the spans within [from, limit) that have a timestamp of ms or later, until visit is
// done. What it has read stays indexed, also after an error.
func (x *Index) Search(
	ctx context.Context, log Log, from, limit uint64, ms int64, visit func(Span) (done bool, err error),
) error {
	for from < limit {
		s, known := x.spanAt(from, limit)
		if !known || s.Newest >= ms { // measuring again splits a merged span, and forgets removed records
			var err error
			s, err = x.measure(ctx, log, s)
			if err != nil {
				return err
			}
		}
		if s.Newest >= ms {
			if done, err := visit(s); done || err != nil {
				return err
			}
		}
		from = s.End
	}
	return nil
}

// Cover indexes what is missing of [from, limit), and returns an upper bound of the timestamps there.
func (x *Index) Cover(ctx context.Context, log Log, from, limit uint64) (newest int64, err error) {
	for newest = Empty; from < limit; {
		s, known := x.spanAt(from, limit)
		if !known {
			s, err = x.measure(ctx, log, s)
			if err != nil {
				return Unknown, err
			}
		}
		from = s.End
		newest = max(newest, s.Newest)
	}
	return newest, nil
}

// spanAt returns the indexed span at from, or the gap there if known is false. The result is cut to [from, limit).
func (x *Index) spanAt(from, limit uint64) (s Span, known bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	i := x.afterLocked(from)
	switch {
	case i == len(x.spans):
		return Span{Start: from, End: limit}, false
	case x.spans[i].Start > from:
		return Span{Start: from, End: min(limit, x.spans[i].Start)}, false
	}
	return Span{Start: from, End: min(limit, x.spans[i].End), Newest: x.spans[i].Newest}, true
}

// afterLocked returns the position of the first span that ends after an offset.
func (x *Index) afterLocked(offset uint64) int {
	return sort.Search(len(x.spans), func(i int) bool { return x.spans[i].End > offset })
}

// measure indexes the first part of a range.
func (x *Index) measure(ctx context.Context, log Log, within Span) (Span, error) {
	if err := ctx.Err(); err != nil {
		return Span{}, err
	}
	s, err := log.Measure(within.Start, within.End)
	if err == nil {
		x.put(s)
	}
	return s, err
}

// put replaces what the index says about the offsets of s.
func (x *Index) put(s Span) {
	x.mu.Lock()
	defer x.mu.Unlock()
	// spans[i:j] are the spans that end inside s or at its end. They are replaced. spans[j] may begin inside s.
	i := x.afterLocked(s.Start)
	j := x.afterLocked(s.End)
	if i < len(x.spans) && x.spans[i] == s {
		return
	}
	x.unsaved += s.Bytes
	var with []Span
	if i < len(x.spans) && x.spans[i].Start < s.Start {
		// The first span begins before s. Its part before s stays, and its Newest is still an upper bound there.
		with = append(with, x.spans[i])
		with[0].End = s.Start
	} else if i > 0 { // s may fit into the span before it
		i--
		with = append(with, x.spans[i])
	}
	if j < len(x.spans) && x.spans[j].Start < s.End {
		// spans[j] reaches beyond s, and keeps only its part after s.
		x.spans[j].Start = s.End
		x.spans[j].Bytes = max(x.spans[j].Bytes-s.Bytes, 0)
	}
	x.spans = slices.Replace(x.spans, i, j, merge(append(with, s), SpanBytes)...)
	if len(x.spans) > maxSpans {
		// Merge up to three times the average size. Any two adjacent spans then exceed that size together, so about two
		// thirds of maxSpans remain at most, unless gaps separate them.
		var total int64
		for _, s := range x.spans {
			total += s.Bytes
		}
		x.spans = merge(x.spans, 3*total/maxSpans)
	}
}

// merge joins adjacent spans in place, up to a size.
func merge(spans []Span, bytes int64) []Span {
	out := spans[:1]
	for _, s := range spans[1:] {
		if last := &out[len(out)-1]; last.End == s.Start && last.Bytes+s.Bytes <= bytes {
			*last = Span{Start: last.Start, End: s.End, Newest: max(last.Newest, s.Newest), Bytes: last.Bytes + s.Bytes}
		} else {
			out = append(out, s)
		}
	}
	return out
}

// Trim forgets the spans below the start of the log.
func (x *Index) Trim(start uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.spans = slices.Delete(x.spans, 0, x.afterLocked(start))
}

// Unsaved returns the encoded index if enough has changed since it last did, and otherwise nil.
func (x *Index) Unsaved(generation uint64) []byte {
	x.mu.Lock()
	defer x.mu.Unlock()
	// Each save writes the whole index, so a larger index is saved less often.
	if x.unsaved < max(SpanBytes, saveFactor*spanSize*int64(len(x.spans))) {
		return nil
	}
	x.unsaved = 0
	b := binary.LittleEndian.AppendUint64([]byte{version}, generation)
	b, _ = binary.Append(b, binary.LittleEndian, x.spans) // a Span has a fixed size
	return b
}

// Load restores the index from what Unsaved has returned. It returns false, and changes nothing, if b is malformed, has
// another generation, or reaches beyond the end of the log, where other records may get these offsets.
func (x *Index) Load(b []byte, generation, end uint64) bool {
	if len(b) < headBytes || b[0] != version || binary.LittleEndian.Uint64(b[1:]) != generation {
		return false
	}
	spans := make([]Span, (len(b)-headBytes)/spanSize)
	if n, err := binary.Decode(b[headBytes:], binary.LittleEndian, spans); err != nil || headBytes+n != len(b) {
		return false
	}
	for i, s := range spans {
		overlaps := i > 0 && s.Start < spans[i-1].End
		if s.Start >= s.End || s.End > end || s.Bytes < 0 || overlaps {
			return false
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.spans = spans
	return true
}
