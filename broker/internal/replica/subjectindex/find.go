package subjectindex

import (
	"iter"
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Oldest returns the offset of the oldest record that clients can see, or Next if there is none.
func (x *Index) Oldest() uint64 {
	x.low, _ = x.Find(x.low, nil)
	return x.low
}

// Floor returns an offset below which the stream holds no record. It equals Oldest if the index covers the entire
// stream.
func (x *Index) Floor() uint64 {
	// The index has not read [Deleted, From), which may have records.
	if x.From > x.Deleted {
		return x.Deleted
	}
	return x.Oldest()
}

// Gone reports whether the index knows that an offset has no record.
func (x *Index) Gone(offset uint64) bool {
	if offset < x.Deleted {
		return true
	}
	return offset >= x.From && x.At(offset) == 0
}

// Unread returns how many offsets at or after from the index has not read: they are below From, and not deleted.
func (x *Index) Unread(from uint64) uint64 { return x.From - min(max(from, x.Deleted), x.From) }

// Hidden returns how many offsets below Next are Gone.
func (x *Index) Hidden() uint64 { return x.Next - x.Seen - x.Unread(0) }

// Find returns the first record from an offset on that the selection wants; nil wants all.
func (x *Index) Find(from uint64, want *Selection) (offset uint64, found bool) {
	for at := max(from, x.First, x.low); at < x.Next; at++ {
		b, _ := x.locate(at)
		if b.visible == 0 || (b.subjectIDs == nil && !want.Wants(x, b.commonID)) { // the block has no wanted record
			at = x.blockEnd(at) - 1
			continue
		}
		if id := x.At(at); id != 0 && want.Wants(x, id) {
			return at, true
		}
	}
	return x.Next, false
}

// Count returns how many records from an offset on the selection wants. Each Unread offset counts as one.
func (x *Index) Count(from uint64, want *Selection) (n uint64) {
	n = x.Unread(from)
	for at := max(from, x.First); at < x.Next; {
		b := &x.blocks[x.blockOf(at)]
		end := x.blockEnd(at)
		switch entireBlock := at == b.first; {
		case b.visible == 0:
		case b.subjectIDs == nil:
			// All offsets of the block have a record with the same subject.
			if want.Wants(x, b.commonID) {
				n += end - at
			}
		case entireBlock && want == nil:
			n += uint64(b.visible)
		default:
			for _, id := range b.subjectIDs[at-b.first:] {
				if id != 0 && want.Wants(x, id) {
					n++
				}
			}
		}
		at = end
	}
	return n
}

// Each calls visit for each subject that clients can see and that the filters match.
func (x *Index) Each(want *Selection, visit func(*Subject)) {
	for id := range x.Names {
		if s := &x.Names[id]; s.Count > 0 && want.Wants(x, uint32(id)) {
			visit(s)
		}
	}
}

// Newest returns the newest record that the selection wants.
func (x *Index) Newest(want *Selection) (offset uint64, found bool) {
	if want != nil && len(want.filters) == 1 {
		// A single filter without wildcards matches one subject at most, so a lookup replaces the scan.
		if id := x.ByName[want.filters[0]]; id != 0 || wire.ValidSubject(want.filters[0]) == nil {
			return x.Names[id].Last, id != 0
		}
	}
	x.Each(want, func(s *Subject) {
		if !found || s.Last > offset {
			offset = s.Last
			found = true
		}
	})
	return offset, found
}

// Offsets returns the records below an offset whose subject matches a filter.
func (x *Index) Offsets(filter string, below uint64) (all []uint64) {
	if id := x.ByName[filter]; id != 0 { // no other subject matches, so the search can begin at its last record
		s := &x.Names[id]
		// With a limit for each subject, recent has all the offsets, and the loop does not run. Without one, recent is
		// empty, and the loop collects the offsets from the newest backwards.
		all = slices.Clone(s.recent)
		for at := s.Last; uint64(len(all)) < s.Count; at = x.previousOf(at, id) {
			all = append(all, at)
			if uint64(len(all)) == s.Count {
				slices.Reverse(all)
				break
			}
		}
		end, _ := slices.BinarySearch(all, below)
		return all[:end]
	}
	if wire.ValidSubject(filter) == nil {
		// The filter has no wildcard, and the index does not have that subject.
		return nil
	}
	want := NewSelection(filter)
	for at, found := x.Find(0, want); found && at < below; at, found = x.Find(at+1, want) {
		all = append(all, at)
	}
	return all
}

// previousOf returns the last record of a subject below an offset. There must be one.
func (x *Index) previousOf(offset uint64, id uint32) uint64 {
	for offset--; x.At(offset) != id; offset-- {
		if b, _ := x.locate(offset); b.subjectIDs == nil {
			// The whole block has another subject, or none. Skip to its start.
			offset = b.first
		}
	}
	return offset
}

// Gaps returns the offsets between the oldest record and Next whose records were removed.
func (x *Index) Gaps(yield func(uint64) bool) {
	for at := range x.Skipped.Used(x.Oldest(), x.Next).All {
		if x.At(at) == 0 && !yield(at) {
			return
		}
	}
}

// In yields the offsets of the records in [from, to). The caller may hide each one that it gets.
func (x *Index) In(from, to uint64) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for at := max(from, x.First, x.low); at < min(to, x.Next); at++ {
			if b, _ := x.locate(at); b.visible == 0 {
				at = x.blockEnd(at) - 1
			} else if x.At(at) != 0 && !yield(at) {
				return
			}
		}
	}
}

// Nth returns the offset of the record that has n older ones; Next if there is none.
func (x *Index) Nth(n uint64) uint64 {
	for at := range x.In(0, x.Next) {
		if n == 0 {
			return at
		}
		n--
	}
	return x.Next
}
