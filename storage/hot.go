package storage

import "sort"

const (
	// hotOverhead is the memory that an entry in the hot tail needs in addition to its payload, in bytes.
	hotOverhead = 96
	// minRing is the smallest size of a ring that holds entries.
	minRing = 16
)

// hotTail keeps the newest entries of a log in memory. The ring holds entries with consecutive indexes, up to the log's
// last entry, or none. The payloads are the slices that the caller gave to Append. Log.mu guards it.
type hotTail struct {
	limit  int64 // bytes
	memory *Memory
	ring   []Entry // its length is a power of two
	head   int     // position of the oldest entry
	n      int
	bytes  int64
	large  int64 // the part of bytes in entries above LargeEntry
}

func hotCost(e *Entry) int64 { return int64(cap(e.Payload)) + hotOverhead }

// at returns the i-th oldest entry.
func (h *hotTail) at(i int) *Entry { return &h.ring[(h.head+i)&(len(h.ring)-1)] }

// push adds the log's next entry, and then drops the oldest entries until the limits are met.
func (h *hotTail) push(e *Entry) {
	if h.limit < 0 {
		return
	}
	if h.n == len(h.ring) {
		h.grow()
	}
	*h.at(h.n) = *e
	h.n++
	h.account(hotCost(e))
	for h.n > 0 && h.tooFull() {
		h.drop()
	}
	// If not even the new entry could stay, other logs use up the budget. Free the ring too, which no limit counts.
	if h.n == 0 && len(h.ring) > minRing {
		h.ring = nil
		h.head = 0
	}
}

// tooFull reports whether the oldest entry must go. A large entry would exceed the log's limit by itself, and every
// replica would read it back from the disk at once. So large entries may use the first half of the node's budget.
func (h *hotTail) tooFull() bool {
	counted := h.bytes
	if h.memory != nil && !h.memory.halfUsed() {
		counted -= h.large
	}
	return counted > h.limit || h.memory.exceeded()
}

func (h *hotTail) grow() {
	ring := make([]Entry, max(minRing, 2*len(h.ring)))
	for i := range h.n {
		ring[i] = *h.at(i)
	}
	h.ring = ring
	h.head = 0
}

// drop removes the oldest entry.
func (h *hotTail) drop() {
	e := h.at(0)
	h.account(-hotCost(e))
	*e = Entry{}
	h.head = (h.head + 1) & (len(h.ring) - 1)
	h.n--
}

// truncate removes the entries from index on.
func (h *hotTail) truncate(index Index) {
	for h.n > 0 && h.at(h.n-1).Index >= index {
		e := h.at(h.n - 1)
		h.account(-hotCost(e))
		*e = Entry{}
		h.n--
	}
}

// trim removes the entries below index.
func (h *hotTail) trim(index Index) {
	for h.n > 0 && h.at(0).Index < index {
		h.drop()
	}
}

func (h *hotTail) clear() {
	h.truncate(0)
	h.ring = nil
	h.head = 0
}

// account adds the cost n of one entry to the byte counts. n is negative if the entry is removed.
func (h *hotTail) account(n int64) {
	h.bytes += n
	if n > LargeEntry || n < -LargeEntry {
		h.large += n
	}
	h.memory.add(n)
}

// entry returns the entry at index, or nil.
func (h *hotTail) entry(index Index) *Entry {
	if h.n == 0 || index < h.at(0).Index || index > h.at(h.n-1).Index {
		return nil
	}
	return h.at(int(index - h.at(0).Index))
}

// find returns the position in the ring of the first entry that ends after offset.
// ok is false if an older entry, which is not in memory, may hold the offset.
func (h *hotTail) find(offset Offset) (i int, ok bool) {
	if h.n == 0 || h.at(0).Base > offset {
		return 0, false
	}
	return sort.Search(h.n, func(i int) bool {
		e := h.at(i)
		return e.Base+Offset(e.Records) > offset
	}), true
}
