// Package prefetch decides which partition may send records to a member of a consumer. It does no I/O.
//
// The partitions of a member on one connection have one Budget: a number of bytes, and for a worker that asks for
// records, a number of those. A partition needs a turn for each frame. If the budget has no room, the partition waits in
// a line, so none starves. A partition without records holds nothing, and gets its turn at once if there is room.
package prefetch

import (
	"slices"
	"sync"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// MostUnsent is how many bytes may be on their way from the partitions to the connection.
	MostUnsent = 2 << 20
	// leastTurn is how many bytes a turn reserves at least.
	leastTurn = 32 << 10
)

// Budget is what the node may send to one member. It is safe for concurrent use.
type Budget struct {
	mu       sync.Mutex // also guards the shares; taken after the lock of a partition's consumers
	size     int64
	used     int64 // sent and not credited, without the paused shares; the last frame may exceed size
	reserved int64 // by turns
	unsent   int64
	frame    int64 // the expected size of a frame: the largest recent one
	demand   int   // records; wire.NoDemandLimit: any number
	shares   int
	line     []*Share // empty while there is room
	turns    []*Share
	served   []*Share // may have records of a queue at the member
}

// Budgets has the budgets of one connection. Only one goroutine uses it. The zero value is ready to use.
type Budgets struct{ all map[memberKey]*Budget }

type memberKey struct{ consumer, member string }

// Join adds a partition to the budget of a member. The first one creates the budget, with this size.
func (bs *Budgets) Join(consumer, member string, size int64, p Partition) *Share {
	key := memberKey{consumer, member}
	if bs.all == nil {
		bs.all = make(map[memberKey]*Budget)
	}
	b := bs.all[key]
	if b == nil {
		b = &Budget{size: size, frame: wire.MaxBatch, demand: wire.NoDemandLimit}
		bs.all[key] = b
	}
	b.shares++
	return &Share{Budget: b, key: key, partition: p}
}

// Leave removes a share, and frees all that it has used. s may be nil.
func (bs *Budgets) Leave(s *Share) {
	if s == nil {
		return
	}
	b := s.Budget
	b.shares--
	if b.shares == 0 {
		delete(bs.all, s.key)
	}
	b.mu.Lock()
	defer b.callAndUnlock()
	s.endTurn()
	s.use(-s.used)
	b.unsent -= s.unsent
	b.line = without(b.line, s)
	b.served = without(b.served, s)
	s.state = left
}

// Sweep lets the line pass the turns that the last Sweep has seen too, for example because their disk hangs.
func (bs *Budgets) Sweep() {
	for _, b := range bs.all {
		b.mu.Lock()
		for _, s := range slices.Clone(b.turns) {
			s.sweeps++
			if s.late() {
				s.reserve(0)
				b.turns = without(b.turns, s)
			}
		}
		b.callAndUnlock()
	}
}

// Resize sets the size in bytes.
func (b *Budget) Resize(size int64) {
	b.mu.Lock()
	defer b.callAndUnlock()
	b.size = size
}

// Ask changes the demand, as wire.Credit.Records does. The caller holds no lock.
func (b *Budget) Ask(records uint32) {
	n := int(min(records, wire.NoDemandLimit))
	if n > 0 {
		b.tellServed()
	}
	b.mu.Lock()
	defer b.callAndUnlock()
	if n == 0 || n == wire.NoDemandLimit || !b.onDemand() {
		b.demand = n
	} else {
		b.demand = min(b.demand+n, wire.NoDemandLimit-1)
	}
}

// tellServed calls Asked. Only a partition that has sent records can have learned to avoid the worker.
func (b *Budget) tellServed() {
	b.mu.Lock()
	served := b.served
	b.served = nil
	for _, s := range served {
		s.served = false
	}
	b.mu.Unlock()
	for _, s := range served {
		if s.partition.Asked() {
			b.mu.Lock()
			s.noteServed()
			b.mu.Unlock()
		}
	}
}

// Demand returns how many records the member takes.
func (b *Budget) Demand() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.demand
}

func (b *Budget) onDemand() bool { return b.demand < wire.NoDemandLimit }

// hasRoom reports whether another turn may begin. A turn may use the whole demand, so then there is one at a time.
func (b *Budget) hasRoom() bool {
	hasFreeDemand := b.demand > 0 && len(b.turns) == 0
	wanted := !b.onDemand() || hasFreeDemand
	return wanted && b.used+b.reserved < b.size && b.unsent+b.reserved < MostUnsent
}

// call gives turns to the line, as long as there is room.
func (b *Budget) call() {
	for len(b.line) > 0 && b.hasRoom() {
		s := b.line[0]
		b.line[0] = nil
		b.line = b.line[1:]
		s.beginTurn()
		s.partition.Called()
	}
}

func (b *Budget) callAndUnlock() {
	b.call()
	b.mu.Unlock()
}

func without(all []*Share, s *Share) []*Share {
	if i := slices.Index(all, s); i >= 0 {
		return slices.Delete(all, i, i+1)
	}
	return all
}
