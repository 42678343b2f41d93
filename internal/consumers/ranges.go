package consumers

import (
	"cmp"
	"slices"
	"sort"
)

// Range is the offsets [Start, End).
type Range struct{ Start, End uint64 }

// Empty reports whether r has no offsets.
func (r Range) Empty() bool { return r.Start >= r.End }

// cover returns the smallest range that has the offsets of both r and other.
func (r Range) cover(other Range) Range {
	switch {
	case r.Empty():
		return other
	case other.Empty():
		return r
	}
	return Range{min(r.Start, other.Start), max(r.End, other.End)}
}

// from returns the part of r from an offset on.
func (r Range) from(offset uint64) Range {
	if offset >= r.End {
		return Range{}
	}
	return Range{max(r.Start, offset), r.End}
}

// Sum returns the smallest range that has all the given ones, and how many offsets they have. They must not overlap.
func Sum(all []Range) (cover Range, count uint64) {
	for _, r := range all {
		cover = cover.cover(r)
		count += r.End - r.Start
	}
	return cover, count
}

// ranges is a set of offsets. Its ranges ascend and do not touch each other.
type ranges []Range

// after returns the position of the first range that ends at offset or above.
func (s ranges) after(offset uint64) int {
	return sort.Search(len(s), func(i int) bool { return s[i].End >= offset })
}

// add adds r and merges it with the ranges that it touches.
func (s *ranges) add(r Range) {
	if r.Start >= r.End {
		return
	}
	i := s.after(r.Start)
	j := i
	for ; j < len(*s) && (*s)[j].Start <= r.End; j++ {
		r.Start = min(r.Start, (*s)[j].Start)
		r.End = max(r.End, (*s)[j].End)
	}
	s.replace(i, j, r)
}

// replace replaces s[i:j]. If the set shrinks, it moves the shorter side, as most changes are near one end.
func (s *ranges) replace(i, j int, with ...Range) {
	fewer := j - i - len(with)
	if fewer > 0 && i < len(*s)-j {
		copy((*s)[fewer:], (*s)[:i])
		copy((*s)[i+fewer:], with)
		*s = (*s)[fewer:]
		return
	}
	*s = slices.Replace(*s, i, j, with...)
	if len(*s) == 0 {
		*s = nil
	}
}

// setOf returns the set of the offsets in ranges whose starts ascend.
func setOf(all []Range) (s ranges) {
	for _, r := range all {
		if n := len(s); n > 0 && r.Start <= s[n-1].End {
			s[n-1].End = max(s[n-1].End, r.End)
		} else if !r.Empty() {
			s = append(s, r)
		}
	}
	return s
}

// window returns the positions [i, j) of the ranges that touch the span of other, which must not be empty.
func (s ranges) window(other ranges) (i, j int) {
	end := other[len(other)-1].End
	return s.after(other[0].Start), sort.Search(len(s), func(k int) bool { return s[k].Start > end })
}

// addAll adds the offsets of other. It moves the rest of the set only once.
func (s *ranges) addAll(other ranges) {
	if len(other) == 0 {
		return
	}
	i, j := s.window(other)
	both := slices.Concat((*s)[i:j], other)
	slices.SortFunc(both, func(a, b Range) int { return cmp.Compare(a.Start, b.Start) })
	s.replace(i, j, setOf(both)...)
}

// removeAll removes the offsets of other. It moves the rest of the set only once.
func (s *ranges) removeAll(other ranges) {
	if len(other) == 0 {
		return
	}
	i, j := s.window(other)
	var left []Range
	for _, r := range (*s)[i:j] {
		left = append(left, other.missing(r)...)
	}
	s.replace(i, j, left...)
}

// common returns the offsets that both sets have.
func (s ranges) common(other ranges) (both ranges) {
	for _, r := range other {
		both = append(both, s.within(r)...)
	}
	return both
}

// missing returns the parts of r that are not in the set.
func (s ranges) missing(r Range) (parts []Range) {
	for i := s.after(r.Start + 1); i < len(s) && s[i].Start < r.End; i++ {
		if r.Start < s[i].Start {
			parts = append(parts, Range{r.Start, s[i].Start})
		}
		r.Start = s[i].End
	}
	if !r.Empty() {
		parts = append(parts, r)
	}
	return parts
}

// first returns at most limit ranges of the set, from an offset on.
func (s ranges) first(from uint64, limit int) (parts []Range) {
	for i := s.after(from); i < len(s) && len(parts) < limit; i++ {
		if r := s[i].from(from); !r.Empty() {
			parts = append(parts, r)
		}
	}
	return parts
}

// count returns how many offsets of r are in the set.
func (s ranges) count(r Range) (n uint64) {
	for i := s.after(r.Start); !r.Empty() && i < len(s) && s[i].Start < r.End; i++ {
		n += min(s[i].End, r.End) - max(s[i].Start, r.Start)
	}
	return n
}

// overlaps reports whether the set has an offset of r.
func (s ranges) overlaps(r Range) bool {
	if len(s) == 0 || r.Empty() {
		return false
	}
	i := s.after(r.Start + 1)
	return i < len(s) && s[i].Start < r.End
}

func (s ranges) has(offset uint64) bool { return s.overlaps(Range{offset, offset + 1}) }

// within returns the parts of the set that are in r.
func (s ranges) within(r Range) (parts []Range) {
	for i := s.after(r.Start + 1); i < len(s) && s[i].Start < r.End; i++ {
		parts = append(parts, Range{max(s[i].Start, r.Start), min(s[i].End, r.End)})
	}
	return parts
}

// remove removes the offsets of r, and returns them.
func (s *ranges) remove(r Range) (removed []Range) {
	removed = s.within(r)
	if len(removed) == 0 {
		return nil
	}
	i := s.after(r.Start + 1)
	j := i + len(removed)
	rest := []Range{{(*s)[i].Start, r.Start}, {r.End, (*s)[j-1].End}} // what stays before r, and after it
	s.replace(i, j, slices.DeleteFunc(rest, Range.Empty)...)
	return removed
}

// next returns the first offset at or above offset that is not in the set.
func (s ranges) next(offset uint64) uint64 {
	if i := s.after(offset); i < len(s) && s[i].Start <= offset {
		return s[i].End
	}
	return offset
}
