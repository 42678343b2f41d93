package raft

import (
	"encoding/binary"
	"sort"

	"github.com/tidewire/tidewire/raft/internal/entryfmt"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// ageMarks is the replicated part of the stopwatch by which a partition measures the age of records, when their
// timestamps come from a clock that was ahead (partition_age.go). A reading is what the stopwatch shows, in ms. A mark
// says that all records below the offset End existed at the reading At.
type ageMarks struct {
	marks   []entryfmt.AgeMark // both fields ascend; readers share the slice, so it is replaced and never changed
	reading int64              // the highest reading of any applied mark, even of one that covered no new record
	stamp   int64              // the partition's time, Unix ms, when records were last marked; none of them has a later one
}

// agePrecision bounds the number of marks: an age may be too low by 1/agePrecision of it. A year then takes about 2,500
// marks. All replicas must use the same value, because it is part of the state machine.
const agePrecision = 128

// coarsen rounds up at, the reading of a mark, to a multiple of a power of two that grows with the mark's age. So old
// marks become equal, and can be merged. It also returns the mark's age when the stopwatch shows reading. That age
// stands still before each rounding step instead of falling, so a record that has expired stays expired.
func coarsen(at, reading int64) (rounded, age int64) {
	for step := int64(2); ; step *= 2 {
		next := (at + step - 1) &^ (step - 1) // at, rounded up to a multiple of step
		if reading-next < step*agePrecision {
			return at, min(reading-at, step*agePrecision)
		}
		at = next
	}
}

// last returns the mark of the newest records; zero if there is none.
func (a *ageMarks) last() entryfmt.AgeMark {
	if len(a.marks) == 0 {
		return entryfmt.AgeMark{}
	}
	return a.marks[len(a.marks)-1]
}

// age returns a lower bound for the age of the record at offset, in ms, when the stopwatch shows reading. marked is
// false if no mark covers the record.
func (a *ageMarks) age(offset storage.Offset, reading int64) (ms int64, marked bool) {
	if offset >= a.last().End {
		return 0, false
	}
	i := sort.Search(len(a.marks), func(i int) bool { return a.marks[i].End > offset })
	_, ms = coarsen(a.marks[i].At, reading)
	return ms, true
}

// addMark adds a mark at the current reading, and merges the marks that coarsen makes equal.
func (a *ageMarks) addMark(end storage.Offset) {
	kept := make([]entryfmt.AgeMark, 0, len(a.marks)+1)
	add := func(m entryfmt.AgeMark) {
		m.At, _ = coarsen(m.At, a.reading)
		// Of two marks with the same reading, the later one covers the records of both.
		if len(kept) > 0 && kept[len(kept)-1].At == m.At {
			kept = kept[:len(kept)-1]
		}
		kept = append(kept, m)
	}
	for _, m := range a.marks {
		add(m)
	}
	add(entryfmt.AgeMark{End: end, At: a.reading})
	a.marks = kept
}

// frozen reports whether the time of the partition has not moved since records were last marked.
func (s *partitionState) frozen() bool { return len(s.ages.marks) > 0 && s.ages.stamp == s.time }

// mark applies an age mark. While the partition's time is frozen, producers and ids cannot expire by the times of
// entries, so the time between marks counts for them instead.
func (s *partitionState) mark(m entryfmt.AgeMark) {
	a := &s.ages
	a.reading = max(a.reading, m.At)
	m.End = min(m.End, s.end)
	if m.End <= a.last().End {
		return
	}
	if s.frozen() {
		gap := a.reading - a.last().At
		s.elapsed += min(gap, maxGap)
		s.ids.advance(gap, func(id *storedID) int64 {
			age, _ := a.age(id.offset, a.reading)
			return age
		})
	}
	a.addMark(m.End)
	a.stamp = s.time
}

// append encodes the marks as varints: Stamp (zig-zag) | Reading | how many there are | and for each: End | At, both
// minus those of the mark before.
func (a *ageMarks) append(b []byte) []byte {
	b = binary.AppendVarint(b, a.stamp)
	b = binary.AppendUvarint(b, uint64(a.reading))
	b = binary.AppendUvarint(b, uint64(len(a.marks)))
	var before entryfmt.AgeMark
	for _, m := range a.marks {
		b = binary.AppendUvarint(b, uint64(m.End-before.End))
		b = binary.AppendUvarint(b, uint64(m.At-before.At))
		before = m
	}
	return b
}

// decode decodes what append has written.
func (a *ageMarks) decode(d *varints) error {
	a.stamp = d.signed()
	a.reading = int64(d.unsigned())
	n := d.unsigned()
	countFits := n > 0 && n <= uint64(len(d.b)/2)
	if d.bad || uint64(a.reading) > entryfmt.MaxReading || !countFits {
		return rpc.Malformed("partition state", "%d age marks up to %d ms in %d bytes", n, a.reading, len(d.b))
	}
	for range n {
		before := a.last()
		m := entryfmt.AgeMark{End: before.End + storage.Offset(d.unsigned()), At: before.At + int64(d.unsigned())}
		ascends := m.End > before.End && m.At >= before.At
		if d.bad || !ascends || m.At > a.reading {
			return rpc.Malformed("partition state", "an impossible age mark")
		}
		a.marks = append(a.marks, m)
	}
	return nil
}
