package consume

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/internal/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// dueOf returns when a queue may deliver a record that the node stored at a time, in Unix ms; 0 if the record has no delay.
func (p *pump) dueOf(rec *wire.Record, stored uint64) int64 {
	if delay := rec.Delay(); delay > 0 {
		return int64(stored) + delay + p.skew
	}
	return 0
}

// skew returns how far the time of queues is ahead of the clock that gives records their time (Config.Clock), in ms.
func (cs *Consumers) skew() int64 {
	return time.Since(cs.Config().Clock()).Milliseconds()
}

// recheckEvery is how often at most a queue reads all its delayed records again.
const recheckEvery = time.Minute

// recheck says how the partition was when a queue last read its delayed records again.
type recheck struct {
	at                time.Time
	erasures, settled uint64
}

// recheckLocked has a queue read its delayed records again if some may be erased, replaced or deleted. Otherwise such a record would hold back
// the later ones of its key until its time.
func (g *group) recheckLocked(now time.Time) {
	if g.queue == nil {
		return
	}
	p := g.partition.part
	which, present := consumers.Range{End: p.Start()}, recheck{g.rechecked.at, p.Erasures.Changes(), gapsBelow(p)}
	if present != g.rechecked && now.Sub(present.at) >= recheckEvery {
		which.End, g.rechecked = math.MaxUint64, present
	}
	if g.queue.Recheck(which, now.UnixMilli()) {
		g.rechecked.at = now
		g.pumpLocked()
	}
}

// addDelays takes the records that are not due out of those that a queue has left. The queue is not behind because of them.
func (s *State) addDelays(d consumers.Delays) {
	if d.Records == 0 {
		return
	}
	s.Delayed, s.NextDue, s.Waiting = d.Records, d.Next, s.Waiting-d.Records
	slices.SortFunc(d.Ranges, func(a, b consumers.Range) int { return cmp.Compare(a.Start, b.Start) })
	var left, delayed offsets.Set
	for _, r := range s.left {
		left.Append(offsets.Range(r))
	}
	for _, r := range d.Ranges {
		delayed.Append(offsets.Range(r))
	}
	s.left = s.left[:0]
	for _, r := range left.Without(delayed) {
		s.left = append(s.left, consumers.Range(r))
	}
}

// addOldestDelay has the age of the oldest record that a queue has left count from when that was due.
func (s *State) addOldestDelay(c *leftCounter) {
	if !s.delays || s.Oldest == 0 {
		return
	}
	c.each(s.left, func(_ uint64, _ string, rec *wire.Record) bool {
		s.OldestDelay = max(0, min(rec.Delay(), nowMs()-s.Oldest))
		return false
	})
	s.Oldest += s.OldestDelay
}
