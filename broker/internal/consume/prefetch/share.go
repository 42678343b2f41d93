package prefetch

import (
	"slices"

	"github.com/tidewire/tidewire/proto/wire"
)

// Partition sends the records of a share.
type Partition interface {
	// Called tells the partition that its waiting share has got a turn. The partition calls Claim or Pass later. Called
	// runs with the lock of the budget held, and must not block.
	Called()
	// Asked tells the partition that the worker asks for records. It reports whether the worker holds records of this
	// partition.
	Asked() (holds bool)
}

// state is the step at which a share is.
type state uint8

const (
	idle    state = iota // it has no turn, and wants none
	waiting              // it waits in Budget.line
	called               // it has a turn
	claimed              // it has a turn, and builds its frame
	left                 // it has left the budget
)

// Share is the part of one partition in a budget. Its exported methods take the lock of the budget; the others need it.
type Share struct {
	Budget    *Budget
	key       memberKey
	partition Partition

	state                  state
	used, reserved, unsent int64 // its part of these fields of the Budget
	sweeps                 int   // how many sweeps have seen its current turn
	paused                 bool
	served                 bool // it is in Budget.served
}

// Claim asks for a turn to send one frame of about this many bytes. It returns how many bytes the budget has left;
// Spend or Pass then ends the turn. If it returns 0, the share waits for Partition.Called.
func (s *Share) Claim(bytes int) (room int) {
	b := s.Budget
	b.mu.Lock()
	defer b.grantTurnsAndUnlock()
	if s.state == claimed { // the last claim has led to no frame
		s.endTurn()
		b.grantTurns()
	}
	if s.state == idle && !s.waitIfFull() {
		s.beginTurn()
	}
	if s.state != called {
		return 0
	}
	// The room may have shrunk since the turn was granted. The share's own reservation does not count against it.
	free := s.limit() - b.used - (b.reserved - s.reserved)
	if free <= 0 || b.demand == 0 {
		s.waitFirst()
		return 0
	}
	s.state = claimed
	if !s.late() {
		// A late turn reserves nothing again, or the slow partition would block the others once more.
		s.reserve(max(s.reserved, int64(bytes)))
	}
	return int(min(free, MostUnsent))
}

// Fits reports whether the frame of a claim may still be sent. Other frames may have been larger than expected. If not,
// the share waits until it is called.
func (s *Share) Fits() bool {
	s.Budget.mu.Lock()
	defer s.Budget.grantTurnsAndUnlock()
	full := s.state == claimed && s.Budget.used >= s.limit()
	if full {
		s.waitFirst()
	}
	return !full
}

// Waits makes an idle share wait for a turn if the budget has no room, and reports whether the share waits.
func (s *Share) Waits() bool {
	s.Budget.mu.Lock()
	defer s.Budget.mu.Unlock()
	if s.state == idle {
		return s.waitIfFull()
	}
	return s.state == waiting
}

// Spend ends the turn with a frame. jobs is its number of records for a queue, and otherwise 0.
func (s *Share) Spend(bytes, jobs int) {
	b := s.Budget
	b.mu.Lock()
	defer b.grantTurnsAndUnlock()
	if s.state == left {
		return
	}
	s.endTurn()
	s.use(int64(bytes))
	// The estimate rises at once with a large frame, and falls by an eighth with each smaller one.
	b.frame = max(int64(bytes), b.frame-b.frame/8, minTurnBytes)
	if b.limitsRecords() {
		b.demand = max(0, b.demand-jobs)
	}
	if jobs > 0 {
		s.noteServed()
	}
}

// Pass ends the turn, if the share has one, without a frame.
func (s *Share) Pass() {
	s.Budget.mu.Lock()
	defer s.Budget.grantTurnsAndUnlock()
	s.endTurn()
}

// Credit frees bytes that the member has processed.
func (s *Share) Credit(bytes uint64) {
	s.Budget.mu.Lock()
	defer s.Budget.grantTurnsAndUnlock()
	s.use(-int64(min(bytes, uint64(s.used))))
}

// Pause says whether the member has put the frames of the partition aside. They use no room meanwhile.
func (s *Share) Pause(paused bool) {
	s.Budget.mu.Lock()
	defer s.Budget.grantTurnsAndUnlock()
	// Take the bytes out under the old setting and put them back under the new one, which corrects Budget.used.
	used := s.used
	s.use(-used)
	s.paused = paused
	s.use(used)
}

// SetUnsent says how many bytes of the share are on their way to the connection. MostUnsent stops all shares.
func (s *Share) SetUnsent(bytes int) {
	s.Budget.mu.Lock()
	defer s.Budget.grantTurnsAndUnlock()
	if s.state != left {
		s.Budget.unsent += int64(bytes) - s.unsent
		s.unsent = int64(bytes)
	}
}

// late reports whether the turn has lasted so long that Sweep has released its reservation.
func (s *Share) late() bool { return s.sweeps > 1 }

// limit returns the value of Budget.used below which the share may send. Other shares have taken the room of a late
// turn, so its limit is higher. Otherwise a partition that is always slow would starve.
func (s *Share) limit() int64 {
	if s.late() {
		return s.Budget.size + 2*wire.MaxBatch
	}
	return s.Budget.size
}

func (s *Share) waitIfFull() bool {
	if b := s.Budget; !b.hasRoom() {
		s.state = waiting
		b.line = append(b.line, s)
	}
	return s.state == waiting
}

// waitFirst gives up the turn, and makes the share the first to get the next one.
func (s *Share) waitFirst() {
	s.endTurn()
	s.state = waiting
	s.Budget.line = slices.Insert(s.Budget.line, 0, s)
}

func (s *Share) beginTurn() {
	s.state = called
	s.sweeps = 0
	s.Budget.turns = append(s.Budget.turns, s)
	s.reserve(s.Budget.frame)
}

func (s *Share) endTurn() {
	if s.state == called || s.state == claimed {
		s.state = idle
		s.Budget.turns = without(s.Budget.turns, s)
		s.reserve(0)
	}
}

// reserve sets the reservation of the share.
func (s *Share) reserve(bytes int64) {
	s.Budget.reserved += bytes - s.reserved
	s.reserved = bytes
}

// use adds bytes, which may be negative, to what the share uses.
func (s *Share) use(bytes int64) {
	s.used += bytes
	if !s.paused {
		s.Budget.used += bytes
	}
}

func (s *Share) noteServed() {
	if !s.served {
		s.served = true
		s.Budget.served = append(s.Budget.served, s)
	}
}
