package consume

import (
	"time"

	"github.com/tidewire/tidewire/consumers"
)

// A door that delivers records by itself has no members. It only keeps the state of its consumers here.

// Stored is what the log of a partition says about a consumer.
type Stored struct {
	ID       uint64
	From, To uint64          // all records below From are finished, and none from To on
	Open     []uint64        // the unfinished ones in between
	Untold   consumers.Range // records that retention has deleted, and of which no program knows
}

// Stored returns the consumer with this name.
func (a *Partition) Stored(name string) (s Stored, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.state.Consumer(name)
	if c == nil {
		return s, false
	}
	s = Stored{ID: c.ID, From: c.Floor, To: c.End(), Untold: c.Untold}
	for _, r := range c.Left(c.Floor, s.To) {
		for offset := r.Start; offset < r.End; offset++ {
			s.Open = append(s.Open, offset)
		}
	}
	return s, true
}

// StoreLoss finishes the records of a consumer below the end of lost, and counts those that retention has deleted there. A program knows of the lost
// records below told. Nothing happens if the consumer has another ID by now.
func (a *Partition) StoreLoss(name string, id uint64, lost consumers.Range, count, told uint64) error {
	return a.Command(func(out *consumers.Commands) {
		c := a.state.Consumer(name)
		if c == nil || c.ID != id {
			return
		}
		out.Done(id, consumers.Range{End: lost.End})
		a.noteLostLocked(c, lost, count)
		if told > 0 {
			a.noteToldLocked(id, told)
		}
	})
}

// Use tells when a client last used a consumer of such a door, and which record is the oldest that has failed. It is called with Partition.mu.
type Use func() (used time.Time, offset uint64, failures uint32, why string)

// externalMember stands for the clients of such a door among the members of a consumer.
const externalMember = "(NATS)"

// Watch has descriptions of a consumer include its use, until stop.
func (a *Partition) Watch(name string, use Use) (stop func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.uses == nil {
		a.uses = make(map[string]*Use)
	}
	a.uses[name] = &use
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.uses[name] == &use {
			delete(a.uses, name)
		}
	}
}

// addUse adds what a door says about the consumer. Its clients are silent while they work, so they count until an answer is overdue.
func (s *State) addUse(use Use) {
	used, offset, failures, why := use()
	if time.Since(used) < max(consumers.DefaultAckWait, s.Config.AckWait)+DefaultSession {
		s.Members = append(s.Members, externalMember)
	}
	if failures > 0 && offset >= s.Floor {
		s.failure = &consumers.Failure{Offset: offset, Count: 1, Deliveries: failures, Reason: why}
	}
}
