package storage

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"
	"runtime/debug"
	"sort"
)

const (
	indexHead = 48
	indexItem = 32

	// tallyVersion is the version of an index file that also has the segment's bookkeeping bytes (bookkeeping.go).
	tallyVersion = 2

	// indexBlock is the number of bytes of a segment that share one item.
	indexBlock = 4 << 10
)

// These lines check at compile time that the sizes are the sums of the fields.
var (
	_ = [1]struct{}{}[indexHead-(envelopeBytes+8+8+16)]
	_ = [1]struct{}{}[indexItem-(8+8+8+4+4)]
)

// sparseItem is an item of a sealed segment's sparse index, which has one for each 4 KiB block of the segment. It
// describes the first frame that begins in the block. format.go has the layout of the file.
type sparseItem struct {
	index    Index
	offset   Offset
	earlier  int64 // the greatest time of a record before this frame, Unix ms
	position int64
}

// sparseBuilder builds the items of a segment. Its frames must be added in order.
type sparseBuilder struct {
	items   []sparseItem
	block   int64
	maxTime int64
}

func (b *sparseBuilder) add(index Index, base Offset, time int64, records uint32, position int64) {
	if len(b.items) == 0 {
		b.maxTime = math.MinInt64
	}
	if block := position / indexBlock; len(b.items) == 0 || block != b.block {
		b.items = append(b.items, sparseItem{index: index, offset: base, earlier: b.maxTime, position: position})
		b.block = block
	}
	if records > 0 && time > b.maxTime {
		b.maxTime = time
	}
}

// encodeIndex returns the bytes of an index file.
func encodeIndex(id uint64, seed uint32, items []sparseItem) []byte {
	le := binary.LittleEndian
	b := make([]byte, indexHead+len(items)*indexItem)
	le.PutUint64(b[16:], id)
	le.PutUint64(b[24:], uint64(len(items)))
	sealEnvelope(b[:indexHead], magicIndex)
	for i, it := range items {
		p := b[indexHead+i*indexItem:]
		le.PutUint64(p[0:], uint64(it.index))
		le.PutUint64(p[8:], uint64(it.offset))
		le.PutUint64(p[16:], uint64(it.earlier))
		le.PutUint32(p[24:], uint32(it.position))
		le.PutUint32(p[28:], crc32.Update(seed, castagnoli, p[:28]))
	}
	return b
}

// withTally adds a tally to the bytes of an index file.
func withTally(b []byte, t tally) []byte {
	binary.LittleEndian.PutUint64(b[32:], uint64(t.end))
	binary.LittleEndian.PutUint64(b[40:], uint64(t.bookkeeping))
	sealVersion(b[:indexHead], magicIndex, tallyVersion)
	return b
}

// errBadIndex means that an index file, or an item in it, cannot be used. The
// log then rebuilds the index, so no caller outside the package sees this error.
var errBadIndex = errors.New("storage: bad index")

// sparseIndex reads an index that is mapped or in memory. Each item has its own checksum, so loading an index need not
// read all its pages. An item with a correct checksum is always a correct place to start reading the segment from.
type sparseIndex struct {
	seed  uint32
	items []byte
	n     int
	tally tally
	unmap func() error
}

// openIndex checks the header of the index of segment id. b is mapped or in memory.
func openIndex(b []byte, id uint64, seed uint32) (*sparseIndex, error) {
	index := &sparseIndex{seed: seed}
	err := guarded(func() {
		if len(b) < indexHead || openEnvelope(b[:indexHead], magicIndex, "") != nil {
			panic(errBadIndex)
		}
		n := binary.LittleEndian.Uint64(b[24:])
		t := tally{
			end:         int64(binary.LittleEndian.Uint64(b[32:])),
			bookkeeping: int64(binary.LittleEndian.Uint64(b[40:])),
		}
		hasTally := binary.LittleEndian.Uint32(b[8:]) == tallyVersion
		tallyFits := t.bookkeeping >= 0 && t.bookkeeping <= t.end && hasTally == (t != tally{})
		sizeFits := (len(b)-indexHead)%indexItem == 0 && n == uint64(len(b)-indexHead)/indexItem
		if binary.LittleEndian.Uint64(b[16:]) != id || !tallyFits || !sizeFits {
			panic(errBadIndex)
		}
		index.items = b[indexHead:]
		index.n = int(n)
		index.tally = t
	})
	if err != nil {
		return nil, err
	}
	return index, nil
}

func (s *sparseIndex) close() error {
	if s == nil || s.unmap == nil {
		return nil
	}
	return s.unmap()
}

// item decodes item i. It panics with errBadIndex if the item is bad, so call it only in guarded.
func (s *sparseIndex) item(i int) sparseItem {
	p := s.items[i*indexItem : (i+1)*indexItem]
	le := binary.LittleEndian
	if crc32.Update(s.seed, castagnoli, p[:28]) != le.Uint32(p[28:]) {
		panic(errBadIndex)
	}
	return sparseItem{
		index:    Index(le.Uint64(p)),
		offset:   Offset(le.Uint64(p[8:])),
		earlier:  int64(le.Uint64(p[16:])),
		position: int64(le.Uint32(p[24:])),
	}
}

// find returns the last item for which before returns true. before must be true for some number of items from the first
// on, and false for the rest. ok is false if it is true for none. If an item is bad or a page cannot be read, find
// returns errBadIndex.
func (s *sparseIndex) find(before func(sparseItem) bool) (it sparseItem, ok bool, err error) {
	err = guarded(func() {
		if i := sort.Search(s.n, func(i int) bool { return !before(s.item(i)) }); i > 0 {
			it = s.item(i - 1)
			ok = true
		}
	})
	return it, ok, err
}

// guarded runs read, which reads mapped memory. It returns errBadIndex if read panics with that error,
// or if a page fault fails because the disk cannot read the page or the file has been truncated. Such
// a fault is a SIGBUS, which ends the process unless the goroutine asked for a panic instead.
func guarded(read func()) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		r := recover()
		_, fault := r.(interface{ Addr() uintptr })
		switch {
		case r == nil:
		case fault, r == errBadIndex:
			err = errBadIndex
		default:
			panic(r)
		}
	}()
	read()
	return nil
}
