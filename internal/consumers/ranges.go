package consumers

import (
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
	*s = slices.Replace(*s, i, j, r)
}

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
	*s = slices.Replace(*s, i, j, slices.DeleteFunc(rest, Range.Empty)...)
	return removed
}

// next returns the first offset at or above offset that is not in the set.
func (s ranges) next(offset uint64) uint64 {
	if i := s.after(offset); i < len(s) && s[i].Start <= offset {
		return s[i].End
	}
	return offset
}
