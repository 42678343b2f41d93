package subjectindex

import (
	"math/bits"

	"github.com/tidewire/tidewire/internal/record/offsets"
)

// A record that the index drops is still in the log, until the caller stores the drop there. The index tracks such
// "unstored" drops with one bit for each offset.

// NoteDropped turns the tracking of drops on or off. Turning it off forgets the tracked drops.
func (x *Index) NoteDropped(on bool) {
	if x.tracksDrops && !on {
		x.Stored(offsets.Range{End: x.Next})
	}
	x.tracksDrops = on
}

// Drop hides a record that the log still shows to its readers.
func (x *Index) Drop(offset uint64) {
	if x.At(offset) != 0 {
		x.markUnstored(x.locate(offset))
		x.Hide(offset)
	}
}

// Skip drops the next record at once, without adding it.
func (x *Index) Skip(offset uint64) {
	x.Pass(offset)
	x.markUnstored(x.appendOffsets(0, 1))
}

// markUnstored tracks a drop at position i of a block.
func (x *Index) markUnstored(b *block, i int) {
	if !x.tracksDrops {
		return
	}
	if b.unstored == nil {
		x.resize(b, func() { b.unstored = new([blockSize / 64]uint64) })
	}
	b.unstored[i/64] |= 1 << (i % 64)
}

// Unstored returns the dropped records that the caller has not passed to Stored yet.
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

// Stored notes that the log shows none of the records in r any more. It hides them, and stops tracking their drops.
func (x *Index) Stored(r offsets.Range) {
	x.HideRange(r.Start, r.End)
	for at, end := max(r.Start, x.First), min(r.End, x.Next); at < end; {
		b, i := x.locate(at)
		count := min(end, x.blockEnd(at)) - at
		at += count
		if b.unstored == nil {
			continue
		}
		for j := i; j < i+int(count); j++ {
			b.unstored[j/64] &^= 1 << (j % 64)
		}
		if *b.unstored == [blockSize / 64]uint64{} {
			x.resize(b, func() { b.unstored = nil })
		}
	}
}
