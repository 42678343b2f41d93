// Package memory decides whether a node has room for what a client wants it to keep. All protocols share its budgets.
//
// A caller takes bytes before it keeps them, and gives them back afterwards. If there is no room, the caller usually
// refuses the client with the error. The sizes are estimates. All methods are safe for concurrent use.
package memory

import (
	"fmt"
	"sync/atomic"
)

// Memory has the budgets of one node. Few nodes use all of them at once, so together they are larger than the Total
// that they share with the connections.
type Memory struct {
	State    Budget // what clients have open: conversations, subscriptions, consumers, calls
	Transit  Budget // messages that the node passes on for clients of gRPC, NATS and the console
	Prefetch Budget // records that the node has read ahead for gRPC and HTTP readers
	Index    Budget // what the node knows of the subjects of streams, for clients of NATS
	Keys     Budget // the keys of KV buckets and other compacted streams
	LargeIn  Line   // large batches of native producers, from their announcement to their answer
	LargeOut Line   // large records that are being read or sent to readers
	// LargeTransit has what would be in Transit, for large records. Its holders wait for LargeIn and LargeOut, so it
	// must be a line of its own.
	LargeTransit Line
	// LargeCopy has the large records that the node copies: for restores, mirrors, dead letters and redrives. It counts
	// each once, but a copy needs several times its size on the way.
	LargeCopy Line

	// BucketSubjects is what Index would need for all KV buckets of NATS clients that have a replica here. Only a leader
	// has an index, but after a failover this node may lead them all.
	BucketSubjects atomic.Int64

	total atomic.Int64
	// Connections returns how many bytes the connections need. The node sets it before it serves.
	Connections func() int64
}

// leastTransit has room for a few messages of the largest size.
const leastTransit = 8 << 20

// New returns the budgets of a node that may use limit bytes.
func New(limit int64) *Memory {
	m := &Memory{
		Connections:  func() int64 { return 0 },
		State:        Budget{name: "state", purpose: "subscriptions, consumers and calls"},
		Transit:      Budget{name: "transit", purpose: "messages in transit"},
		Prefetch:     Budget{name: "prefetch", purpose: "records that wait for readers"},
		Index:        Budget{name: "index", purpose: "the subjects of streams"},
		Keys:         Budget{name: "keys", purpose: "the keys of KV buckets"},
		LargeIn:      Line{Budget: Budget{name: "large_in", purpose: "large records of producers"}},
		LargeOut:     Line{Budget: Budget{name: "large_out", purpose: "large records for readers"}},
		LargeTransit: Line{Budget: Budget{name: "large_transit", purpose: "large records in transit"}},
		LargeCopy:    Line{Budget: Budget{name: "large_copy", purpose: "copies of large records"}},
	}
	for _, b := range m.Budgets() {
		b.of = m
	}
	m.Resize(limit)
	return m
}

// Resize sets the budgets for a new memory limit. Holders keep their bytes. A budget that is exceeded gives out no more
// until they release some.
func (m *Memory) Resize(limit int64) {
	m.total.Store(limit / 12 * 7)
	m.State.limit.Store(limit / 3)
	m.Transit.limit.Store(max(limit/12, leastTransit))
	m.Prefetch.limit.Store(max(limit/8, leastTransit))
	m.Index.limit.Store(limit / 4)
	m.Keys.limit.Store(limit / 4)
	m.LargeIn.resize(limit / 8)
	m.LargeOut.resize(limit / 8)
	m.LargeTransit.resize(limit / 6)
	m.LargeCopy.resize(limit / 48)
}

// Total is how many bytes the budgets and the connections may take together.
func (m *Memory) Total() int64 { return m.total.Load() }

// Free is how much of Total is left.
func (m *Memory) Free() int64 {
	free := m.Total() - m.Connections()
	for _, b := range m.Budgets() {
		free -= min(b.Used(), b.Limit())
	}
	return free
}

// Budgets returns all budgets.
func (m *Memory) Budgets() []*Budget {
	return []*Budget{
		&m.State, &m.Transit, &m.Prefetch, &m.Index, &m.Keys,
		&m.LargeIn.Budget, &m.LargeOut.Budget, &m.LargeTransit.Budget, &m.LargeCopy.Budget,
	}
}

// Budget is the memory for one purpose.
type Budget struct {
	of            *Memory // nil: it shares no total
	name, purpose string
	limit         atomic.Int64
	used          atomic.Int64
	owners        owners
}

// Name is the label of the budget in metrics.
func (b *Budget) Name() string { return b.name }

// Limit is the size of the budget in bytes.
func (b *Budget) Limit() int64 { return b.limit.Load() }

// Largest is how many bytes one account can take, if it is alone.
func (b *Budget) Largest() int64 { return b.Limit() / 4 * 3 }

// HasRoomToWait reports whether holders may keep their bytes while they wait for a partition that takes no records.
// All such partitions together get half of Largest, so the requests for other partitions still find room.
func (b *Budget) HasRoomToWait() bool { return b.Limit()-b.Free() <= b.Largest()/2 }

// PartitionMayTake reports whether the calls that wait for one partition, and together hold held bytes, may take more.
// Beyond a 64th of the budget, they may hold twice what is left of Largest. That is half of the budget at most.
func (b *Budget) PartitionMayTake(held, more int64) bool {
	return held == 0 || more == 0 || held+more <= max(b.Limit()/64, 2*(b.Largest()-b.Used()))
}

// LeavesRoom reports whether calls that hold this many bytes for a moment leave enough of Largest for a few others.
func (b *Budget) LeavesRoom(held int64) bool { return held <= b.Largest()-b.Limit()/16 }

// Used is how many bytes are taken.
func (b *Budget) Used() int64 { return b.used.Load() }

// Free is how many bytes are left, of the budget and of the total.
func (b *Budget) Free() int64 {
	free := b.Limit() - b.Used()
	if b.of != nil {
		free = min(free, b.of.Free())
	}
	return free
}

// Add counts bytes that cannot be refused. A negative number gives bytes back.
func (b *Budget) Add(bytes int64) { b.used.Add(bytes) }

// Take counts bytes if there is room for them. Taking 0 bytes tells whether the budget is exceeded. Error: *FullError.
func (b *Budget) Take(bytes int64) error { return b.takeUpTo(bytes, b.Limit()) }

// takeUpTo counts bytes if the usage then stays within most. What the shared total lacks counts as used too.
func (b *Budget) takeUpTo(bytes, most int64) error {
	for {
		used := b.used.Load()
		if b.Limit()-b.Free()+bytes > most {
			return b.Full()
		}
		if b.used.CompareAndSwap(used, used+bytes) {
			return nil
		}
	}
}

// Full returns the error for a holder that finds no room.
func (b *Budget) Full() *FullError {
	return &FullError{Budget: b.name, Purpose: b.purpose, Limit: b.Limit()}
}

// FullError says that there is no room.
type FullError struct {
	Budget  string // its name
	Purpose string
	Limit   int64 // of the budget, in bytes
}

func (e *FullError) Error() string {
	return fmt.Sprintf("this node has too little left of its %d bytes of memory for %s: try again later, or raise memory.limit",
		e.Limit, e.Purpose)
}
