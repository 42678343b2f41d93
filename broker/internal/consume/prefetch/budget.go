// Package prefetch decides which partition may send records to a member of a consumer. It does no I/O.
//
// The partitions of a member on one connection share one Budget: a number of bytes, and for a worker that asks for
// records, a number of records (its demand). Before a partition sends a frame, it needs a turn, which reserves room in
// the budget. If there is no room, the partition waits in a FIFO queue, so none starves. A partition without records
// reserves nothing, and gets its turn at once if there is room.
package prefetch

import (
	"slices"
	"sync"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// MostUnsent is how many bytes may be on their way from the partitions to the connection.
	MostUnsent = 2 << 20
	// minTurnBytes is how many bytes a turn reserves at least.
	minTurnBytes = 32 << 10
)

// Budget is what the node may send to one member. It is safe for concurrent use.
//
// used, reserved and unsent are the sums of the same fields of the shares. Every method that can make room unlocks
// through grantTurnsAndUnlock, so no share waits while there is room.
type Budget struct {
	mu       sync.Mutex // also guards the shares; taken after the lock of a partition's consumers
	size     int64      // in bytes, like the next four fields
	used     int64      // sent and not credited, without the paused shares; the last frame may exceed size
	reserved int64      // by turns
	unsent   int64      // on their way to the connection
	frame    int64      // the expected size of a frame: the largest recent one
	demand   int        // how many records the member takes; wire.NoDemandLimit: any number
	shares   int        // how many partitions have joined
	line     []*Share   // the shares that wait for a turn, in order; empty while there is room
	turns    []*Share   // the shares that have a turn
	served   []*Share   // the shares of which the member may hold queue records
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
	defer b.grantTurnsAndUnlock()
	s.endTurn()
	s.use(-s.used)
	b.unsent -= s.unsent
	b.line = without(b.line, s)
	b.served = without(b.served, s)
	s.state = left
}

// Sweep releases the reservation of each turn that the previous Sweep has seen too, so that a slow partition, such as
// one whose disk hangs, does not block the others.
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
		b.grantTurnsAndUnlock()
	}
}

// Resize sets the size in bytes.
func (b *Budget) Resize(size int64) {
	b.mu.Lock()
	defer b.grantTurnsAndUnlock()
	b.size = size
}

// Ask adds records to the demand, as wire.Credit.Records does. 0 and wire.NoDemandLimit replace the demand instead. The
// caller must hold no lock.
func (b *Budget) Ask(records uint32) {
	n := int(min(records, wire.NoDemandLimit))
	if n > 0 {
		b.notifyServed()
	}
	b.mu.Lock()
	defer b.grantTurnsAndUnlock()
	if n == 0 || n == wire.NoDemandLimit || !b.limitsRecords() {
		b.demand = n
	} else {
		// The sum stays below NoDemandLimit, which would turn the limit off.
		b.demand = min(b.demand+n, wire.NoDemandLimit-1)
	}
}

// notifyServed calls Asked on the partitions that have sent records. Only those can have learned to avoid the worker.
func (b *Budget) notifyServed() {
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

// limitsRecords reports whether the member limits the number of records, and not only the bytes.
func (b *Budget) limitsRecords() bool { return b.demand < wire.NoDemandLimit }

// hasRoom reports whether another turn may begin. A turn may use the whole demand, so then there is one at a time.
func (b *Budget) hasRoom() bool {
	hasFreeDemand := b.demand > 0 && len(b.turns) == 0
	wanted := !b.limitsRecords() || hasFreeDemand
	return wanted && b.used+b.reserved < b.size && b.unsent+b.reserved < MostUnsent
}

// grantTurns gives turns to the waiting shares, as long as there is room.
func (b *Budget) grantTurns() {
	for len(b.line) > 0 && b.hasRoom() {
		s := b.line[0]
		b.line[0] = nil
		b.line = b.line[1:]
		s.beginTurn()
		s.partition.Called()
	}
}

func (b *Budget) grantTurnsAndUnlock() {
	b.grantTurns()
	b.mu.Unlock()
}

func without(all []*Share, s *Share) []*Share {
	if i := slices.Index(all, s); i >= 0 {
		return slices.Delete(all, i, i+1)
	}
	return all
}
