package index

import "unsafe"

// block has the subjects of blockSize records in a row.
type block struct {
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
	return &x.blocks[(offset-x.First)/blockSize], int((offset - x.First) % blockSize)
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
			b.all, b.each, b.sizes = 0, nil, nil
		} else if x.per == 0 && number < len(x.blocks)-sizedBlocks {
			b.sizes = nil
		}
	})
}

// put adds count offsets with the subject id, or as many as fit into one block.
func (x *Index) put(id uint32, count uint64) (*block, int) {
	at := int((x.Next - x.First) % blockSize)
	if at == 0 {
		x.blocks = append(x.blocks, block{all: id})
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
	count = min(count, uint64(blockSize-at))
	for i := uint64(0); b.each != nil && i < count; i++ {
		b.each = append(b.each, id)
	}
	x.Next += count
	return b, at
}
