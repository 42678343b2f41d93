package subjectindex

import (
	"sort"
	"unsafe"
)

// block has the subjects of blockSize records in a row. A block without records can span a multiple of that.
type block struct {
	first uint64 // its first offset
	seen  int
	bytes uint64
	all   uint32   // the subject of all, if each is nil; 0: there is no record
	each  []uint32 // by the place in the block
	sizes []uint32 // likewise; it may end early. nil: each record counts with the average

	unstored *[blockSize / 64]uint64 // a bit for each record of Unstored; nil: there is none
}

const blockSize = 4096

// sizedBlocks is how many of the newest blocks keep the size of each record.
const sizedBlocks = 256

// memory returns about how many bytes the block takes.
func (b *block) memory() int64 {
	size := int64(unsafe.Sizeof(*b)) + 4*int64(cap(b.each)+cap(b.sizes))
	if b.unstored != nil {
		size += blockSize / 8
	}
	return size
}

// open gives each record of the block a subject of its own. count is how many there are.
func (b *block) open(count int) {
	b.each = make([]uint32, count, blockSize)
	for i := range b.each {
		b.each[i] = b.all
	}
	b.all = 0
}

func (b *block) size(i int) uint64 {
	if b.sizes == nil {
		return b.bytes / uint64(b.seen)
	}
	return uint64(b.sizes[i])
}

// place returns the block of an offset in [First, Next), and its place there.
func (x *Index) place(offset uint64) (*block, int) {
	return &x.blocks[x.blockOf(offset)], int((offset - x.First) % blockSize)
}

// blockOf returns the number of the block of an offset in [First, Next).
func (x *Index) blockOf(offset uint64) int {
	if n := (offset - x.First) / blockSize; n < uint64(len(x.blocks)) && x.blocks[n].first <= offset {
		return int(n)
	}
	return sort.Search(len(x.blocks), func(n int) bool { return x.blocks[n].first > offset }) - 1
}

// blockEnd returns the offset after the block of an offset in [First, Next).
func (x *Index) blockEnd(offset uint64) uint64 {
	if n := x.blockOf(offset) + 1; n < len(x.blocks) {
		return x.blocks[n].first
	}
	return x.Next
}

// change calls f, which may change how much memory the block takes.
func (x *Index) change(b *block, f func()) {
	x.blockBytes -= b.memory()
	f()
	x.blockBytes += b.memory()
}

// shed releases what the block with this number does not need any more. It is not the last one.
func (x *Index) shed(number int) {
	b := &x.blocks[number]
	x.change(b, func() {
		if b.seen == 0 {
			b.all = 0
			b.each = nil
			b.sizes = nil
		} else if x.per == 0 && number < len(x.blocks)-sizedBlocks {
			b.sizes = nil
		}
	})
}

// put adds count offsets with the subject id, or as many as fit into one block.
func (x *Index) put(id uint32, count uint64) (*block, int) {
	at := int((x.Next - x.First) % blockSize)
	if at == 0 {
		x.blocks = append(x.blocks, block{first: x.Next, all: id})
		x.blockBytes += new(block).memory()
		for _, older := range []int{len(x.blocks) - 2, len(x.blocks) - sizedBlocks - 1} {
			if older >= 0 {
				x.shed(older)
			}
		}
	}
	b := &x.blocks[len(x.blocks)-1]
	if b.each == nil && id != b.all {
		x.change(b, func() { b.open(at) })
	}
	if at == 0 && id == 0 && count > blockSize {
		x.Next += count - count%blockSize
		return b, at
	}
	count = min(count, uint64(blockSize-at))
	for i := uint64(0); b.each != nil && i < count; i++ {
		b.each = append(b.each, id)
	}
	x.Next += count
	return b, at
}
