package consumers

import (
	"slices"
	"sort"
)

// Range is the offsets [Start, End).
type Range struct{ Start, End uint64 }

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
		r.Start, r.End = min(r.Start, (*s)[j].Start), max(r.End, (*s)[j].End)
	}
	*s = slices.Replace(*s, i, j, r)
}

// next returns the first offset at or above offset that is not in the set.
func (s ranges) next(offset uint64) uint64 {
	if i := s.after(offset); i < len(s) && s[i].Start <= offset {
		return s[i].End
	}
	return offset
}
