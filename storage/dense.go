package storage

import (
	"math"
	"sort"
)

// item describes an entry in the active segment.
type item struct {
	base     Offset
	time     int64
	term     Term
	position uint32
	length   uint32
	records  uint32
	kind     uint8
	damaged  bool // the entry is in a quarantined range; base is the first offset of the range, the other fields are unknown
}

const (
	denseChunk = 1024
	// firstChunk is the initial size of the first chunk. It is small because, on a node with many logs, most have few
	// entries.
	firstChunk = 8
	// maxItems is the largest number of entries in a segment, however small they
	// are. Every log keeps this index in memory; at this size it takes 2.6 MB.
	maxItems = 1 << 16
)

// denseIndex is the index of the active segment. It has an item for every entry. It grows in chunks, so adding an item
// copies no items once the first chunk is full. Log.mu guards it.
type denseIndex struct {
	first   Index
	n       int
	chunks  [][]item
	maxTime int64 // greatest time of an entry with records

	bookkeeping int64 // bytes in frames without records
}

func newDenseIndex(first Index) denseIndex { return denseIndex{first: first, maxTime: math.MinInt64} }

func (d *denseIndex) at(i int) *item { return &d.chunks[i/denseChunk][i%denseChunk] }

func (d *denseIndex) add(it item) {
	if d.n%denseChunk == 0 {
		room := denseChunk
		if d.n == 0 {
			room = firstChunk
		}
		d.chunks = append(d.chunks, make([]item, 0, room))
	}
	last := &d.chunks[len(d.chunks)-1]
	*last = append(*last, it)
	d.n++
	d.count(&it)
}

// count adds an item to maxTime and bookkeeping.
func (d *denseIndex) count(it *item) {
	if it.records == 0 && !it.damaged {
		d.bookkeeping += frameSize(int(it.length))
	}
	if it.records > 0 && it.time > d.maxTime {
		d.maxTime = it.time
	}
}

// cut keeps the first n items.
func (d *denseIndex) cut(n int) {
	d.n = n
	d.chunks = d.chunks[:(n+denseChunk-1)/denseChunk]
	if n%denseChunk != 0 {
		d.chunks[len(d.chunks)-1] = d.chunks[len(d.chunks)-1][:n%denseChunk]
	}
	d.maxTime = math.MinInt64
	d.bookkeeping = 0
	for i := range n {
		d.count(d.at(i))
	}
}

// clone returns a copy that the caller may cut. It shares the items, which never change.
func (d *denseIndex) clone() denseIndex {
	c := *d
	c.chunks = append([][]item(nil), d.chunks...)
	return c
}

// entry returns the item of the entry at index, or nil.
func (d *denseIndex) entry(index Index) *item {
	if index < d.first || index-d.first >= Index(d.n) {
		return nil
	}
	return d.at(int(index - d.first))
}

// find returns the index of the entry that holds offset. The caller has checked that there is one. It is the last entry
// that begins at or before offset, because an entry without records begins at the same offset as the next one.
func (d *denseIndex) find(offset Offset) Index {
	i := sort.Search(d.n, func(i int) bool { return d.at(i).base > offset })
	return d.first + Index(i) - 1
}

// sparse returns the sparse index of the entries in d.
func (d *denseIndex) sparse() []sparseItem {
	var b sparseBuilder
	for i := range d.n {
		if it := d.at(i); !it.damaged {
			b.add(d.first+Index(i), it.base, it.time, it.records, int64(it.position))
		}
	}
	return b.items
}
