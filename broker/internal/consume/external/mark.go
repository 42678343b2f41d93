package external

import (
	"encoding/binary"
	"slices"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// Mark is what the partition keeps of a NATS consumer beside ranges and failures. It is stored as uvarints, in the order
// of its fields. Each offset of Spent is stored minus the one before.
type Mark struct {
	Positions [5]uint64     // the counters of the NATS front end
	Older     offsets.Range // has the records that were given up and are not in Spent, and others
	Spent     []uint64      // the newest records that have used up their deliveries; ascending
}

// Encode returns the mark as Progress has it.
func (m Mark) Encode() string {
	var b []byte
	for _, n := range append(m.Positions[:], m.Older.Start, m.Older.End) {
		b = binary.AppendUvarint(b, n)
	}
	before := uint64(0)
	for _, offset := range m.Spent {
		b = binary.AppendUvarint(b, offset-before)
		before = offset
	}
	return string(b)
}

// DecodeMark undoes Encode. It returns false for other text, such as an empty mark.
func DecodeMark(s string) (m Mark, ok bool) {
	var all []uint64
	for b := []byte(s); len(b) > 0; {
		n, size := binary.Uvarint(b)
		if size <= 0 {
			return m, false
		}
		all = append(all, n)
		b = b[size:]
	}
	if len(all) < len(m.Positions)+2 {
		return m, false
	}
	all = all[copy(m.Positions[:], all):]
	m.Older = offsets.Range{Start: all[0], End: all[1]}
	m.Spent = all[2:]
	for i := 1; i < len(m.Spent); i++ {
		m.Spent[i] += m.Spent[i-1]
	}
	return m, true
}

// GivenUp returns a set that has all records that have used up their deliveries.
func (m Mark) GivenUp() offsets.Set {
	var older offsets.Set
	older.Append(m.Older)
	return offsets.Union(older, offsets.Of(m.Spent...))
}

// Below returns the mark for a partition that ends at an offset.
func (m Mark) Below(end uint64) Mark {
	for _, i := range []int{1, 3, 4} { // these are places in the stream, and the others count deliveries
		m.Positions[i] = min(m.Positions[i], end)
	}
	m.Older = offsets.Range{Start: min(m.Older.Start, end), End: min(m.Older.End, end)}
	m.Spent = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(m.Spent))), func(offset uint64) bool { return offset >= end })
	return m
}
