package consume

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
)

// A record can have a delay, before which a queue does not deliver it. This file keeps such records out of the lag, and
// notices when they no longer exist.

// skew returns how many milliseconds the clock of queues is ahead of Config.Clock, which timestamps the records.
func (cs *Consumers) skew() int64 {
	return time.Since(cs.Config().Clock()).Milliseconds()
}

// recheckEvery is the shortest interval at which a queue reads all its delayed records again.
const recheckEvery = time.Minute

// recheck is the state of the partition when a queue last read its delayed records again.
type recheck struct {
	at        time.Time
	erasures  uint64 // changes whenever records are erased
	gapsBelow uint64 // rises when compaction may have removed records
}

// recheckLocked has a queue read its delayed records again if some may be erased, replaced or deleted. Otherwise such a
// record would hold back the later ones of its key until its time.
func (g *group) recheckLocked(now time.Time) {
	if g.queue == nil {
		return
	}
	p := g.partition.part
	toRead := consumers.Range{End: p.Start()} // the records that retention has deleted
	current := recheck{at: g.rechecked.at, erasures: p.Erasures.Changes(), gapsBelow: p.GapsBelow()}
	if current != g.rechecked && now.Sub(current.at) >= recheckEvery {
		// Erasures and compaction can remove records anywhere, so all delayed records are read, but not too often.
		toRead.End = math.MaxUint64
		g.rechecked = current
	}
	if g.queue.Recheck(toRead, now.UnixMilli()) {
		g.rechecked.at = now
		g.pumpLocked()
	}
}

// addDelays moves the records that are not due yet from s.left to s.Delayed, because they do not count as lag.
func (s *State) addDelays(d consumers.Delays) {
	if d.Records == 0 {
		return
	}
	s.Delayed += d.Records
	s.NextDue = min(cmp.Or(s.NextDue, d.Next), d.Next)
	s.LongestDelay = max(s.LongestDelay, d.Longest)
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

// countDelayed reads a queue's unprocessed records up to the first one that is due, within the scanner's budget, and
// counts the records before it as delayed. It returns the delay of that first due record, in ms. This is needed because
// the queue itself reads no records while no worker has room.
func (s *State) countDelayed(scan *scanner, now, skew int64) (delay int64) {
	var d consumers.Delays
	var keys map[string]bool // of the delayed records
	end := uint64(0)
	scan.each(s.left, func(_ string, rec *replica.Record) bool {
		delay = rec.Delay()
		switch due := scan.part.StoredAt(rec.Offset, rec.Stored) + delay + skew; {
		case keys[string(rec.Key)]: // it waits for an earlier delayed record with its key
			d.Records++
		case delay == 0 || due <= now:
			return false
		default:
			d.Add(due, delay)
			if keys == nil {
				keys = make(map[string]bool)
			}
			keys[string(rec.Key)] = len(rec.Key) > 0 // records without a key do not wait for each other
		}
		end = rec.Offset + 1
		delay = 0 // if the scan ends here, it has found no due record
		return true
	})
	d.Ranges = []consumers.Range{{End: end}}
	s.addDelays(d)
	return delay
}
