package raft

import "sync/atomic"

// Budget limits how many bytes are queued and in flight in all partitions of a
// node. It never blocks and is safe for concurrent use. A nil Budget has no limit.
//
// The partitions that share a Budget also take turns at the disk.
type Budget struct {
	limit atomic.Int64
	used  atomic.Int64
	turns chan struct{} // has a value for each partition that has a turn
}

// NewBudget returns a budget of limit bytes.
func NewBudget(limit int64) *Budget {
	b := &Budget{turns: make(chan struct{}, writeTurns)}
	b.SetLimit(limit)
	return b
}

// SetLimit changes the limit. If more bytes than the new limit are in use, take fails until enough of them were given back.
func (b *Budget) SetLimit(limit int64) { b.limit.Store(limit) }

// Limit returns the limit in bytes.
func (b *Budget) Limit() int64 { return b.limit.Load() }

// Used returns how many bytes are in use.
func (b *Budget) Used() int64 {
	if b == nil {
		return 0
	}
	return b.used.Load()
}

// take reserves n bytes. It returns false if fewer are free.
func (b *Budget) take(n int64) bool {
	if b == nil {
		return true
	}
	for {
		used := b.used.Load()
		if used+n > b.limit.Load() {
			return false
		}
		if b.used.CompareAndSwap(used, used+n) {
			return true
		}
	}
}

func (b *Budget) give(n int64) {
	if b != nil && b.used.Add(-n) < 0 {
		panic("raft: more bytes given back than were taken")
	}
}
