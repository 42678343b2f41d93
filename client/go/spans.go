package client

import (
	"cmp"
	"slices"
)

// spans is a set of offsets: ranges that ascend and do not touch.
type spans []span

// span is the range [start, end).
type span struct{ start, end uint64 }

// add adds r to the set, and merges it with the ranges that it overlaps or touches.
func (s *spans) add(r span) {
	all := *s
	i := len(all)
	if i > 0 && r.start <= all[i-1].end { // most offsets come in order
		// Find the first range that ends at or after r.start.
		i, _ = slices.BinarySearchFunc(all, r.start, func(x span, start uint64) int { return cmp.Compare(x.end, start) })
	}
	j := i
	for ; j < len(all) && all[j].start <= r.end; j++ {
		r.start = min(r.start, all[j].start)
		r.end = max(r.end, all[j].end)
	}
	if j == i+1 {
		all[i] = r
		return
	}
	*s = slices.Replace(all, i, j, r)
}

func (s spans) contains(offset uint64) bool {
	i, _ := slices.BinarySearchFunc(s, offset, func(x span, offset uint64) int { return cmp.Compare(x.end, offset+1) })
	return i < len(s) && s[i].start <= offset
}

// within returns the parts of the set that lie in r.
func (s spans) within(r span) (parts spans) {
	i, _ := slices.BinarySearchFunc(s, r.start+1, func(x span, end uint64) int { return cmp.Compare(x.end, end) })
	for ; i < len(s) && s[i].start < r.end && r.start < r.end; i++ {
		parts = append(parts, span{max(s[i].start, r.start), min(s[i].end, r.end)})
	}
	return parts
}

// remove removes the offsets of r from the set.
func (s *spans) remove(r span) {
	if len(s.within(r)) > 0 {
		*s = append(s.within(span{0, r.start}), s.within(span{r.end, s.end()})...)
	}
}

// end returns the offset after the last one of the set; 0 if that is empty.
func (s spans) end() uint64 {
	if len(s) == 0 {
		return 0
	}
	return s[len(s)-1].end
}
