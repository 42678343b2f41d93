// Package offsets has sets of offsets of a partition.
//
// As text, a set is the base64 of two uvarints for each range: its distance from the end of the range before, and its
// length.
package offsets

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"sort"
)

// Range is the offsets [Start, End).
type Range struct{ Start, End uint64 }

// Set has ranges that ascend and do not touch. Only Append changes a set, so goroutines may share one that is complete.
type Set []Range

// Of returns the set of ascending offsets.
func Of(ascending ...uint64) (s Set) {
	for _, o := range ascending {
		s.Append(Range{Start: o, End: o + 1})
	}
	return s
}

// Append adds a range that does not begin before the last one.
func (s *Set) Append(r Range) {
	switch n := len(*s); {
	case r.Start >= r.End: // empty
	case n > 0 && r.Start <= (*s)[n-1].End: // touches or overlaps the last range
		(*s)[n-1].End = max((*s)[n-1].End, r.End)
	default:
		*s = append(*s, r)
	}
}

// Union returns the offsets of both sets.
func Union(a, b Set) (all Set) {
	if len(a) == 0 {
		return b
	}
	for len(a)+len(b) > 0 {
		// Swap the lists so that a has the range which starts first. Append merges the ranges that overlap.
		if len(a) == 0 || len(b) > 0 && b[0].Start < a[0].Start {
			a, b = b, a
		}
		all.Append(a[0])
		a = a[1:]
	}
	return all
}

// Without returns the offsets of s that other lacks.
func (s Set) Without(other Set) (rest Set) {
	for _, r := range s {
		// Each range of other cuts r: keep the piece before it, and continue with the piece after it. Append ignores
		// empty pieces.
		for ; len(other) > 0 && other[0].Start < r.End; other = other[1:] {
			rest.Append(Range{Start: r.Start, End: other[0].Start})
			r.Start = max(r.Start, other[0].End)
			// Nothing is left of r. Keep other[0], because it may also overlap the next range of s.
			if r.Start >= r.End {
				break
			}
		}
		rest.Append(r)
	}
	return rest
}

// Overlaps reports whether the set has an offset of [from, to).
func (s Set) Overlaps(from, to uint64) bool {
	i := sort.Search(len(s), func(i int) bool { return s[i].End > from })
	return i < len(s) && s[i].Start < to && from < to
}

// Has reports whether the set has an offset.
func (s Set) Has(o uint64) bool { return s.Overlaps(o, o+1) }

// End returns the offset after the last one of the set; 0 if it is empty.
func (s Set) End() uint64 {
	if len(s) == 0 {
		return 0
	}
	return s[len(s)-1].End
}

// Count returns how many offsets the set has.
func (s Set) Count() (n uint64) {
	for _, r := range s {
		n += r.End - r.Start
	}
	return n
}

// All yields the offsets in ascending order.
func (s Set) All(yield func(uint64) bool) {
	for _, r := range s {
		for o := r.Start; o < r.End; o++ {
			if !yield(o) {
				return
			}
		}
	}
}

// MarshalText implements encoding.TextMarshaler.
func (s Set) MarshalText() ([]byte, error) {
	var b []byte
	at := uint64(0)
	for _, r := range s {
		b = binary.AppendUvarint(binary.AppendUvarint(b, r.Start-at), r.End-r.Start)
		at = r.End
	}
	return base64.RawStdEncoding.AppendEncode(nil, b), nil
}

var errRanges = errors.New("offsets: the ranges are cut short, empty or out of order")

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Set) UnmarshalText(text []byte) error {
	b, err := base64.RawStdEncoding.AppendDecode(nil, text)
	if err != nil {
		return err
	}
	var all Set
	for len(b) > 0 {
		gap, n := binary.Uvarint(b)
		length, m := binary.Uvarint(b[max(n, 0):])
		r := Range{Start: all.End() + gap, End: all.End() + gap + length}
		// Refuse a truncated uvarint, an overflow, an empty range, and a range that touches the one before.
		if n <= 0 || m <= 0 || r.Start < all.End() || r.End <= r.Start || gap == 0 && len(all) > 0 {
			return errRanges
		}
		all = append(all, r)
		b = b[n+m:]
	}
	*s = all
	return nil
}
