package raft

import (
	"sync"
	"sync/atomic"
)

// Budget limits how many bytes are queued and in flight in all partitions of a
// node. It never blocks and is safe for concurrent use. A nil Budget has no limit.
//
// The partitions that share a Budget also take turns at the disk (partition_turn.go).
type Budget struct {
	limit atomic.Int64
	used  atomic.Int64
	turns chan struct{} // has a value for each partition that has a turn

	mu     sync.Mutex
	shares map[string]int64 // the bytes of each client's shares; clients without shares have no key
}

// share is a reservation that a client has made while more than half of the budget was in use. Below that, reservations
// are not counted by client, so a node without overload needs no lock.
type share struct {
	client string
	bytes  int64
}

// NewBudget returns a budget of limit bytes.
func NewBudget(limit int64) *Budget {
	b := &Budget{turns: make(chan struct{}, writeTurns)}
	b.SetLimit(limit)
	return b
}

// SetLimit changes the limit. If more bytes than the new limit are in use, take fails until enough of them were given
// back.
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

// Once a budget is more than half used, a client or a partition may hold at most so many times the bytes that stay
// free. So one client leaves an eighth of the available bytes to others, and one partition a hundredth.
const (
	clientHeldPerFree    = 7
	partitionHeldPerFree = 99
)

// takeFor reserves n bytes for a client. It refuses a client that already has a share and would exceed
// clientHeldPerFree.
func (b *Budget) takeFor(client string, n int64) (s share, ok bool) {
	if b == nil || client == "" || b.Used()+n <= b.Limit()/2 {
		return s, b.take(n)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.shares == nil {
		b.shares = make(map[string]int64)
	}
	held := b.shares[client]
	tooMuch := held > 0 && held+n > clientHeldPerFree*(b.Limit()-b.Used()-n)
	if tooMuch || !b.take(n) {
		return s, false
	}
	b.shares[client] += n
	return share{client: client, bytes: n}, true
}

// release releases n bytes. shares are the parts of them that were counted for clients.
func (b *Budget) release(n int64, shares ...share) {
	if len(shares) > 0 {
		b.mu.Lock()
		defer b.mu.Unlock()
	}
	for _, s := range shares {
		b.shares[s.client] -= s.bytes
		if b.shares[s.client] == 0 {
			delete(b.shares, s.client)
		}
	}
	if b != nil && b.used.Add(-n) < 0 {
		panic("raft: more bytes given back than were taken")
	}
}

// leavesRoom reports whether a partition may take n more bytes. held returns how many it has. However many clients the
// partition has, it must leave free about a hundredth of what the other partitions do not use.
func (b *Budget) leavesRoom(held func() int64, n int64) bool {
	if b == nil || b.Used()+n <= b.Limit()/2 {
		return true
	}
	own := held()
	return own == 0 || own <= partitionHeldPerFree*(b.Limit()-b.Used()-n)
}

// heldLocked returns how many bytes of the budget the partition has.
func (p *Partition) heldLocked() (bytes int64) {
	for _, entries := range [][]*outgoing{p.inFlight, p.full, {p.open}} {
		for _, o := range entries {
			if o != nil {
				bytes += o.charged
			}
		}
	}
	return bytes
}
