package subjectindex

import (
	"math/bits"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// NoteDropped says whether the index notes the records that it drops, for Unstored. With false it forgets those that it has noted.
func (x *Index) NoteDropped(on bool) {
	if x.noting && !on {
		x.Stored(offsets.Range{End: x.Next})
	}
	x.noting = on
}

// Drop hides a record that the log still shows to its readers.
func (x *Index) Drop(offset uint64) {
	if x.At(offset) != 0 {
		x.note(x.place(offset))
		x.Hide(offset)
	}
}

// Skip drops a record in the place of Add.
func (x *Index) Skip(offset uint64) {
	x.Pass(offset)
	x.note(x.put(0, 1))
}

func (x *Index) note(b *block, i int) {
	if !x.noting {
		return
	}
	if b.unstored == nil {
		x.change(b, func() { b.unstored = new([blockSize / 64]uint64) })
	}
	b.unstored[i/64] |= 1 << (i % 64)
}

// Unstored returns the dropped records of which Stored has not told.
func (x *Index) Unstored() (all offsets.Set) {
	for n := range x.blocks {
		if x.blocks[n].unstored == nil {
			continue
		}
		for i, word := range x.blocks[n].unstored {
			for ; word != 0; word &= word - 1 {
				at := x.blocks[n].first + uint64(i*64+bits.TrailingZeros64(word))
				all.Append(offsets.Range{Start: at, End: at + 1})
			}
		}
	}
	return all
}

// Absent returns the offsets that the index has read and has no record for, except for deleted, lost and skipped ones.
func (x *Index) Absent() offsets.Set {
	from := max(x.From, x.Deleted)
	if from >= x.Next {
		return nil
	}
	var held, lost offsets.Set
	for at := range x.In(from, x.Next) {
		held.Append(offsets.Range{Start: at, End: at + 1})
	}
	for _, l := range x.lost {
		lost.Append(offsets.Range{Start: l.Start, End: l.End})
	}
	return x.Skipped.Used(from, x.Next).Without(held).Without(lost)
}

// Stored notes that the log shows none of these records any more, and hides them.
func (x *Index) Stored(r offsets.Range) {
	x.HideRange(r.Start, r.End)
	for at, end := max(r.Start, x.First), min(r.End, x.Next); at < end; {
		b, i := x.place(at)
		count := min(end, x.blockEnd(at)) - at
		at += count
		if b.unstored == nil {
			continue
		}
		for j := i; j < i+int(count); j++ {
			b.unstored[j/64] &^= 1 << (j % 64)
		}
		if *b.unstored == [blockSize / 64]uint64{} {
			x.change(b, func() { b.unstored = nil })
		}
	}
}
