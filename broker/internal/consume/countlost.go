package consume

import (
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/storage"
)

// Nobody can tell afterwards which deleted records matched the filters of a consumer. So the leader counts them before
// retention deletes them.

// lossCount is what this node has counted of the records that one consumer has lost to retention.
type lossCount struct {
	wanted     uint64 // how many deleted records matched its filters
	countedTo  uint64 // the node has counted the deletions below this offset
	floor      uint64 // the consumer's first unprocessed offset at the last count
	sinceFloor uint64 // how many records below countedTo it has lost since it reached floor
	inexact    bool   // sinceFloor is not exact
}

// CountLost counts the unprocessed records of each consumer in [from, to), which retention is about to delete. It reads
// up to backlogBytes of them to apply the consumers' filters. If that is not enough, the count is too low.
func (a *Partition) CountLost(from, to storage.Offset) {
	a.awaitSteps()
	p := a.part
	budget := int64(backlogBytes)
	a.mu.Lock()
	before := a.lossCounts // never changed, only replaced
	a.mu.Unlock()
	counts := make(map[uint64]lossCount)
	for _, s := range a.States("") {
		t, known := before[s.ID]
		if !known || t.floor != s.Floor {
			t.floor = s.Floor
			t.sinceFloor = 0
			t.inexact = false
		}
		t.inexact = t.inexact || max(t.countedTo, s.Floor) < uint64(from) // another node has deleted some
		c := scanner{part: p, filters: s.Config.Filters, budget: &budget}
		for _, r := range s.left {
			r.Start = max(r.Start, uint64(from), t.countedTo)
			r.End = min(r.End, uint64(to))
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
			t.sinceFloor += lost
			t.inexact = t.inexact || until < r.End
		}
		t.countedTo = max(t.countedTo, uint64(to))
		counts[s.ID] = t
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lossCounts = counts
}

// losesEachOffset reports whether a consumer with these filters surely loses a record for each offset that retention
// deletes. That holds if it reads the whole stream, and neither compaction nor removals have left gaps.
func (a *Partition) losesEachOffset(filters []string) bool {
	st := a.part.Stream()
	return env.CoversAll(st, filters) && st.KeepLatest == 0 && !a.part.HasRemovals()
}

// describeLossLocked sets how many records a consumer has lost, and whether an application has yet to learn of that.
// The replicated state counts a loss only when the consumer reaches it, so this adds the deleted records that are still
// ahead of the consumer.
func (a *Partition) describeLossLocked(s *State, c *consumers.Consumer) {
	_, ahead := a.sumLost(c.Left(0, s.Start)) // deleted offsets that the consumer has not reached yet
	t, counted := a.lossCounts[c.ID]
	current := t.floor == c.Floor && t.countedTo >= s.Start
	if counted && current && !t.inexact {
		ahead = min(ahead, t.sinceFloor)
	}
	if g := a.groups[c.Name]; g != nil && g.queue != nil { // a running job needs no record
		ahead -= min(ahead, g.queue.CountHeld(s.Start))
	}
	s.Lost = c.Lost + ahead
	s.LostAtLeast = min(t.wanted, s.Lost)
	if a.losesEachOffset(c.Config.Filters) {
		s.LostAtLeast = s.Lost
	}
	if ahead > 0 || !c.Untold.Empty() {
		s.SinceLost = new(time.Duration) // 0: the loss is happening now, or no application knows of it yet
	}
}
