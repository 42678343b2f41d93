package subjectindex

import (
	"sort"
	"unsafe"
)

// block has the subject IDs of blockSize consecutive offsets. A block without records can span a multiple of that.
type block struct {
	first      uint64   // its first offset
	visible    int      // its visible records
	bytes      uint64   // their total size
	commonID   uint32   // if subjectIDs is nil, the subject ID of all records; 0: there is no record
	subjectIDs []uint32 // the subject ID at each position; nil while all are the same
	sizes      []uint32 // the size at each position; it may end early. nil: each record has the average size

	// unstored has a bit for each position. A bit is set if the index has dropped that record, and the caller has not
	// yet confirmed with Index.Stored that the drop is stored. nil: no bit is set.
	unstored *[blockSize / 64]uint64
}

const blockSize = 4096

// sizedBlocks is how many of the newest blocks keep the size of each record.
const sizedBlocks = 256

// memory returns about how many bytes the block takes.
func (b *block) memory() int64 {
	size := int64(unsafe.Sizeof(*b)) + 4*int64(cap(b.subjectIDs)+cap(b.sizes))
	if b.unstored != nil {
		size += blockSize / 8
	}
	return size
}

// expand switches the block from one subject ID for all to an ID for each of its first count positions.
func (b *block) expand(count int) {
	b.subjectIDs = make([]uint32, count, blockSize)
	for i := range b.subjectIDs {
		b.subjectIDs[i] = b.commonID
	}
	b.commonID = 0
}

// size returns the size of the record at position i.
func (b *block) size(i int) uint64 {
	if b.sizes == nil {
		return b.bytes / uint64(b.visible)
	}
	return uint64(b.sizes[i])
}

// locate returns the block of an offset in [First, Next), and its position there.
func (x *Index) locate(offset uint64) (*block, int) {
	return &x.blocks[x.blockOf(offset)], int((offset - x.First) % blockSize)
}

// blockOf returns the number of the block of an offset in [First, Next).
func (x *Index) blockOf(offset uint64) int {
	// Unless an empty block spans a long gap, each block has blockSize offsets, and a division finds the right one.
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

// resize calls f, which may change how much memory the block takes, and updates the total.
func (x *Index) resize(b *block, f func()) {
	x.blockBytes -= b.memory()
	f()
	x.blockBytes += b.memory()
}

// shrinkBlock frees the memory that the block with this number does not need any more. It must not be the last block.
func (x *Index) shrinkBlock(number int) {
	b := &x.blocks[number]
	x.resize(b, func() {
		if b.visible == 0 {
			b.commonID = 0
			b.subjectIDs = nil
			b.sizes = nil
		} else if x.perSubject == 0 && number < len(x.blocks)-sizedBlocks {
			// An old block uses the average size. With a limit for each subject, it keeps the exact sizes: Replaced
			// reports the size of a subject's oldest record, which can be in any block.
			b.sizes = nil
		}
	})
}

// appendOffsets appends count offsets with the subject id, or as many as fit into one block. It returns the block, and
// the position of the first one there. It advances x.Next, which tells the caller how many it has appended.
func (x *Index) appendOffsets(id uint32, count uint64) (*block, int) {
	at := int((x.Next - x.First) % blockSize)
	if at == 0 {
		x.blocks = append(x.blocks, block{first: x.Next, commonID: id})
		x.blockBytes += new(block).memory()
		// Shrink the block that is now complete, and the one that is no longer among the sizedBlocks newest.
		for _, older := range []int{len(x.blocks) - 2, len(x.blocks) - sizedBlocks - 1} {
			if older >= 0 {
				x.shrinkBlock(older)
			}
		}
	}
	b := &x.blocks[len(x.blocks)-1]
	if b.subjectIDs == nil && id != b.commonID {
		x.resize(b, func() { b.expand(at) })
	}
	if at == 0 && id == 0 && count > blockSize { // one empty block spans a long gap
		x.Next += count - count%blockSize
		return b, at
	}
	count = min(count, uint64(blockSize-at))
	// A block without subjectIDs needs no entries, because commonID covers the new offsets too.
	for i := uint64(0); b.subjectIDs != nil && i < count; i++ {
		b.subjectIDs = append(b.subjectIDs, id)
	}
	x.Next += count
	return b, at
}
