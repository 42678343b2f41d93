package consumers

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// start says where consumers begin that have no state in the partition. It covers those that began to read the stream
// with a change of the catalog up to upTo, and that no earlier start covers.
type start struct{ upTo, offset uint64 }

// Start returns the floor of a consumer without state, which has read the stream since a change of the catalog. upTo
// identifies the start that covers it. It is 0 if none does: then no record has been deleted since that change.
func (s *State) Start(since uint64) (offset, upTo uint64) {
	i, _ := slices.BinarySearchFunc(s.starts, since, func(at start, since uint64) int {
		return cmp.Compare(at.upTo, since)
	})
	if i == len(s.starts) {
		return 0, 0
	}
	return s.starts[i].offset, s.starts[i].upTo
}

// Starts returns the upTo of each start, ascending.
func (s *State) Starts() (all []uint64) {
	for _, at := range s.starts {
		all = append(all, at.upTo)
	}
	return all
}

// Start adds a start, unless the state has one for this change of the catalog or a later one. It forgets the starts in
// unused, which is ascending.
func (c *Commands) Start(upTo, offset uint64, unused []uint64) {
	c.numbers(opStart, upTo, offset, uint64(len(unused)))
	for _, n := range unused {
		c.b = binary.AppendUvarint(c.b, n)
	}
}

// addStart reads and applies a Start command.
func (s *State) addStart(d *decoder) {
	added := start{upTo: d.number(), offset: d.number()}
	unused := make([]uint64, d.count())
	for i := range unused {
		unused[i] = d.number()
	}
	if _, covered := s.Start(added.upTo); d.err != nil || covered != 0 || added.upTo == 0 {
		return
	}
	s.starts = slices.DeleteFunc(s.starts, func(at start) bool {
		_, found := slices.BinarySearch(unused, at.upTo)
		return found
	})
	s.starts = append(s.starts, added)
}

func appendStarts(b []byte, starts []start) []byte {
	b = binary.AppendUvarint(b, uint64(len(starts)))
	for _, at := range starts {
		b = binary.AppendUvarint(b, at.upTo)
		b = binary.AppendUvarint(b, at.offset)
	}
	return b
}

func (d *decoder) starts() (starts []start) {
	before := uint64(0)
	for range d.count() {
		at := start{upTo: d.number(), offset: d.number()}
		if d.err == nil && at.upTo <= before {
			d.fail("the start for change %d is out of order", at.upTo)
		}
		before = at.upTo
		starts = append(starts, at)
	}
	return starts
}
