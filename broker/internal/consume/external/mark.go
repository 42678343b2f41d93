package external

import (
	"encoding/binary"
	"slices"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// Mark is the state that a partition stores for a NATS consumer in addition to its acked ranges and its failures. It is
// encoded as uvarints, in the order of its fields. Each offset of Spent is stored as the difference from the one
// before.
type Mark struct {
	Positions [5]uint64     // the counters of the NATS front end
	Older     offsets.Range // covers older records that have used up their deliveries, and may cover others
	Spent     []uint64      // the newest records that have used up their deliveries; ascending
}

// Encode returns the stored form of the mark, as in Progress.Mark.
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

// DecodeMark parses the result of Encode. It returns false for anything else, such as an empty string.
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
	copied := copy(m.Positions[:], all)
	all = all[copied:]
	m.Older = offsets.Range{Start: all[0], End: all[1]}
	m.Spent = all[2:]
	for i := 1; i < len(m.Spent); i++ {
		m.Spent[i] += m.Spent[i-1]
	}
	return m, true
}

// GivenUp returns a set that includes all records that have used up their deliveries. It may include others.
func (m Mark) GivenUp() offsets.Set {
	var older offsets.Set
	older.Append(m.Older)
	return offsets.Union(older, offsets.Of(m.Spent...))
}

// Below returns the mark clipped to a partition that ends at the offset end.
func (m Mark) Below(end uint64) Mark {
	for _, i := range []int{1, 3, 4} { // these are places in the stream, and the others count deliveries
		m.Positions[i] = min(m.Positions[i], end)
	}
	m.Older = offsets.Range{Start: min(m.Older.Start, end), End: min(m.Older.End, end)}
	spent := slices.Compact(slices.Sorted(slices.Values(m.Spent)))
	m.Spent = slices.DeleteFunc(spent, func(offset uint64) bool { return offset >= end })
	return m
}
