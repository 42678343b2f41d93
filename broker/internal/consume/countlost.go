package consume

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/storage"
)

// Nobody can tell afterwards which deleted records matched the filters of a consumer. So the leader counts them before
// retention deletes them.

// tally is what this node has counted of the records that one consumer has lost.
type tally struct {
	wanted uint64 // records that matched its filters
	to     uint64 // the node has counted the deletions below this offset

	// While the consumer stays at floor, passed is exactly how many of the records below to it has lost, unless vague is set.
	floor, passed uint64
	vague         bool
}

// CountLost counts the records of [from, to), which retention is about to delete, that consumers have not finished. It
// reads some of them to find out which ones a consumer wants. If that is not enough, it counts too few.
func (a *Partition) CountLost(from, to storage.Offset) {
	a.awaitSteps()
	p := a.part
	budget := int64(backlogBytes)
	a.mu.Lock()
	before := a.tallies // never changed, only replaced
	a.mu.Unlock()
	tallies := make(map[uint64]tally)
	for _, s := range a.States("") {
		t, known := before[s.ID]
		if !known || t.floor != s.Floor {
			t.floor = s.Floor
			t.passed = 0
			t.vague = false
		}
		t.vague = t.vague || max(t.to, s.Floor) < uint64(from) // another node has deleted some
		c := scanner{part: p, filters: s.Config.Filters, budget: &budget}
		for _, r := range s.left {
			r.Start, r.End = max(r.Start, uint64(from), t.to), min(r.End, uint64(to))
			if r.Start >= r.End {
				continue
			}
			lost := p.Span(r.Start, r.End)
			until := r.End
			if !a.losesEachOffset(c.filters) {
				lost, until = c.count(r)
			}
			p.Count.Lost.Add(lost)
			t.wanted += lost
			t.passed += lost
			t.vague = t.vague || until < r.End
		}
		t.to = max(t.to, uint64(to))
		tallies[s.ID] = t
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.tallies = tallies
}

// losesEachOffset reports whether a consumer with these filters surely loses a record for each offset that retention deletes.
func (a *Partition) losesEachOffset(filters []string) bool {
	st := a.part.Stream()
	return env.CoversAll(st, filters) && st.KeepLatest == 0 && !a.part.HasRemovals()
}

// describeLossLocked sets how many records a consumer has lost, and whether an application has yet to learn of that.
func (a *Partition) describeLossLocked(s *State, c *consumers.Consumer) {
	_, passed := a.sum(c.Left(0, s.Start)) // nobody has come to these yet
	t, counted := a.tallies[c.ID]
	current := t.floor == c.Floor && t.to >= s.Start
	if counted && current && !t.vague {
		passed = min(passed, t.passed)
	}
	if g := a.groups[c.Name]; g != nil && g.queue != nil { // a running job needs no record
		passed -= min(passed, g.queue.CountHeld(s.Start))
	}
	s.Lost = c.Lost + passed
	s.LostAtLeast = min(t.wanted, s.Lost)
	if a.losesEachOffset(c.Config.Filters) {
		s.LostAtLeast = s.Lost
	}
	if passed > 0 || !c.Untold.Empty() {
		s.SinceLost = new(time.Duration)
	}
}
