package consume

import (
	"maps"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/storage"
)

// Nobody can tell afterwards which deleted records matched the filters of a consumer. So the leader counts them before
// retention deletes them.
//
// A loss is reported as two bounds. The upper bound, State.Lost, counts offsets whether they match or not: those that
// the consumer has skipped (Consumer.Lost), plus the deleted ones that are still ahead of it. The lower bound,
// State.LostAtLeast, has only the matching records that this node has counted. The counts are in memory, so they lack
// what was deleted under another leader or before a restart. If every offset matches, the two bounds are equal.

// lossCount is what this node has counted of the records that one consumer has lost to retention.
type lossCount struct {
	matched    uint64 // how many deleted records matched its filters, in total: the lower bound
	countedTo  uint64 // the node has counted the deletions below this offset
	floor      uint64 // the consumer's first unprocessed offset at the last count
	sinceFloor uint64 // the part of matched that was counted while the consumer stood at floor
	inexact    bool   // sinceFloor may be too low: some deletions above floor were not counted
}

// PrepareDeletion fixes the floors of the unmoved consumers, which would otherwise rise with the log start.
func (p *Partition) PrepareDeletion() {
	p.awaitSteps() // a consumer that the catalog has just created must exist here, or its loss is not counted
	p.storeStart()
}

// CountLost counts the unprocessed records of each consumer in [from, to), which retention is about to delete. It reads
// up to backlogBytes of them to apply the consumers' filters. If that is not enough, the count is too low.
func (p *Partition) CountLost(from, to storage.Offset) {
	p.PrepareDeletion()
	part := p.part
	budget := int64(backlogBytes)
	p.mu.Lock()
	before := p.lossCounts // never changed, only replaced
	p.mu.Unlock()
	counts := make(map[uint64]lossCount)
	unmoved := 0 // the derived states so far
	for _, s := range p.statesWithUnmoved(p.state.Consumers, nil) {
		loss, known := before[s.ID]
		if !known || loss.floor != s.Floor {
			// The consumer has moved, so it may have passed the losses in sinceFloor. That count starts again.
			loss.floor = s.Floor
			loss.sinceFloor = 0
			loss.inexact = false
		}
		// A gap between the last count and from means that records were deleted without a count on this node.
		loss.inexact = loss.inexact || max(loss.countedTo, s.Floor) < uint64(from)
		scan := scanner{part: part, filters: s.Config.Filters, budget: &budget}
		for _, r := range s.left {
			// Starting at countedTo keeps a repeated call for the same offsets from counting them twice.
			r.Start = max(r.Start, uint64(from), loss.countedTo)
			r.End = min(r.End, uint64(to))
			if r.Start >= r.End {
				continue
			}
			lost := part.Span(r.Start, r.End)
			until := r.End
			if !p.losesEachOffset(scan.filters) {
				lost, until = scan.count(r)
			}
			part.Count.Lost.Add(lost * uint64(max(len(s.alike), 1)))
			loss.matched += lost
			loss.sinceFloor += lost
			loss.inexact = loss.inexact || until < r.End // the budget ran out, or a read failed
		}
		failed := p.countFailed(s.Name, consumers.Range{Start: max(uint64(from), loss.countedTo), End: uint64(to)})
		part.Count.Lost.Add(failed)
		loss.matched += failed
		loss.countedTo = max(loss.countedTo, uint64(to))
		if s.unmoved() {
			unmoved++
		}
		if !s.unmoved() || unmoved <= maxUnmovedCounts {
			counts[s.ID] = loss
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lossCounts = counts
}

// inheritLossCountLocked gives a consumer that has just been stored what this node has counted while it was unmoved.
func (p *Partition) inheritLossCountLocked(c *consumers.Consumer) {
	if loss, counted := p.lossCounts[unmovedID(&c.Config, c.Floor)]; counted {
		p.lossCounts = maps.Clone(p.lossCounts)
		p.lossCounts[c.ID] = loss
	}
}

// countFailed returns the number of failed jobs that a queue has in r.
func (p *Partition) countFailed(name string, r consumers.Range) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.state.Consumer(name); c != nil {
		return c.CountFailed(r)
	}
	return 0
}

// losesEachOffset reports whether a consumer with these filters surely loses a record for each offset that retention
// deletes. That holds if it reads the whole stream, and neither compaction nor removals have left gaps.
func (p *Partition) losesEachOffset(filters []string) bool {
	st := p.part.Stream()
	return env.CoversAll(st, filters) && st.KeepLatest == 0 && !p.part.HasRemovals()
}

// describeLossLocked sets how many records a consumer has lost, and whether an application has yet to learn of that.
// The replicated state counts a loss only when the consumer reaches it, so this adds the deleted records that are still
// ahead of the consumer.
func (p *Partition) describeLossLocked(s *State, c *consumers.Consumer) {
	_, ahead := p.sumLost(c.Left(0, s.Start)) // deleted offsets that the consumer has not reached yet
	loss, counted := p.lossCounts[c.ID]
	current := loss.floor == c.Floor && loss.countedTo >= s.Start
	if counted && current && !loss.inexact {
		// This node has counted every deletion ahead of the consumer, so it can leave out what did not match.
		ahead = min(ahead, loss.sinceFloor)
	}
	if g := p.groups[c.Name]; g != nil && g.queue != nil {
		// A worker that holds a deleted record has its own copy and can still ack it, so that record is not lost.
		ahead -= min(ahead, g.queue.CountHeld(s.Start))
	}
	s.Lost = c.Lost + ahead + c.CountFailed(consumers.Range{End: s.Start}) // see loseFailedLocked
	// The count was taken before the deletion, and includes records that workers have acked since. So it is capped.
	s.LostAtLeast = min(loss.matched, s.Lost)
	if p.losesEachOffset(c.Config.Filters) {
		s.LostAtLeast = s.Lost
	}
	// Untold covers the losses that the consumer has skipped, and whose warning no member has confirmed.
	if ahead > 0 || !c.Untold.Empty() {
		s.SinceLost = new(time.Duration) // 0: the loss is happening now, or no application knows of it yet
	}
}
