package sources

import (
	"slices"
	"sort"
)

// Pin says that the partition has stored a record whose work may be repeated.
type Pin struct {
	Sequence, Tag, Generation uint64
	Offset                    uint64
}

// before orders pins by sequence, tag and generation.
func (p *Pin) before(other *Pin) bool {
	switch {
	case p.Sequence != other.Sequence:
		return p.Sequence < other.Sequence
	case p.Tag != other.Tag:
		return p.Tag < other.Tag
	}
	return p.Generation < other.Generation
}

// chunkPins is the size at which a chunk is split. It bounds what an insertion moves.
const chunkPins = 128

// pinSet is an ordered set of pins. Most pins arrive near its end, and leave together a second later, so sorted chunks
// are cheaper than a tree.
type pinSet struct {
	chunks [][]Pin // none is empty
	count  int
}

// search returns where p is or belongs. The set must not be empty.
func (s *pinSet) search(p *Pin) (chunk, i int) {
	chunk = len(s.chunks) - 1
	if p.before(&s.chunks[chunk][0]) {
		after := sort.Search(chunk, func(c int) bool { return p.before(&s.chunks[c][0]) })
		chunk = max(after-1, 0)
	}
	pins := s.chunks[chunk]
	return chunk, sort.Search(len(pins), func(i int) bool { return !pins[i].before(p) })
}

// ascend calls visit for the pins from this one on, until it returns false.
func (s *pinSet) ascend(from Pin, visit func(Pin) bool) {
	if s.count == 0 {
		return
	}
	chunk, i := s.search(&from)
	for _, pins := range s.chunks[chunk:] {
		for _, p := range pins[i:] {
			if !visit(p) {
				return
			}
		}
		i = 0
	}
}

// put adds a pin, or replaces the one that differs only in its offset.
func (s *pinSet) put(p Pin) {
	if s.count == 0 {
		*s = pinSet{chunks: [][]Pin{{p}}, count: 1}
		return
	}
	chunk, i := s.search(&p)
	pins := s.chunks[chunk]
	if i < len(pins) && !p.before(&pins[i]) {
		pins[i] = p
		return
	}
	s.count++
	pins = slices.Insert(pins, i, p)
	s.chunks[chunk] = pins
	if half := chunkPins / 2; len(pins) == chunkPins { // the upper half keeps the spare room
		s.chunks = slices.Insert(s.chunks, chunk, slices.Clone(pins[:half]))
		s.chunks[chunk+1] = slices.Delete(pins, 0, half)
	}
}

// remove removes the pins for which goes returns true. It calls goes in ascending order.
func (s *pinSet) remove(goes func(Pin) bool) {
	var kept [][]Pin
	for _, pins := range s.chunks {
		rest := slices.DeleteFunc(pins, goes)
		s.count -= len(pins) - len(rest)
		switch last := len(kept) - 1; {
		case len(rest) == 0:
		case last >= 0 && len(kept[last])+len(rest) <= chunkPins/2:
			kept[last] = append(kept[last], rest...)
		case len(rest) < len(pins):
			kept = append(kept, slices.Clone(rest)) // a few pins must not keep the memory of many
		default:
			kept = append(kept, rest)
		}
	}
	s.chunks = kept
}
