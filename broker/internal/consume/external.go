package consume

import (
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
