package consume

import (
	"slices"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// CountBytes is how many bytes of records a node may read to count the lags for one list of consumers.
const CountBytes = 64 << 20

// oldestBytes is how many bytes it may read in addition, to find their oldest unprocessed records. It is a separate
// budget, so that one long count does not hide the ages of all other consumers.
const oldestBytes = 16 << 20

// smallLag is the lag up to which the node reads the records to learn their size. For more, it estimates the size.
const smallLag = 1 << 10

// counts caches the last counted lag of each consumer of a partition, so that the next count reads only what has
// changed since.
type counts struct {
	mu    sync.Mutex         // held while somebody counts
	known map[uint64]counted // by the ID of the consumer
}

// counted says how many records of a range match the filters of a consumer.
type counted struct {
	consumers.Range
	records uint64
	filters []string
}

// CountLag sets the lag of each consumer: Left (records), Bytes and Oldest. Where each offset has a record that the
// consumer wants, the lag is a difference of offsets. Otherwise CountLag reads the log, up to budget bytes. If those
// are used up, Left is an upper limit, and AtMost says so. oldestBudget limits the search for the oldest record in the
// same way. coversAll says that all has every consumer of the partition, so that the cached counts of others can be
// dropped.
func (p *Partition) CountLag(all []State, coversAll bool, budget, oldestBudget *int64) {
	part := p.part
	p.counts.mu.Lock()
	defer p.counts.mu.Unlock()
	known := p.counts.known
	if coversAll || known == nil {
		p.counts.known = make(map[uint64]counted) // without those that were removed
	}
	gapsBelow := part.GapsBelow() // below this offset, a record may be missing
	unmoved := 0                  // the derived states so far
	for i := range all {
		s := &all[i]
		if s.unmoved() {
			unmoved++
		}
		scan := scanner{part: part, filters: s.Config.Filters, budget: oldestBudget}
		delay := int64(0)
		if s.delays && len(all) <= maxConsumersWithAge {
			delay = s.countDelayed(&scan, nowMs(), p.node.skew())
		}
		scan.budget = budget
		wantsAll := wantsEachOffset(part, scan.filters)
		s.Counted = true
		s.AtMost = false
		s.Left = 0
		unackedOffsets := s.unacked()
		// Exact sizes of small lags may use only half of CountBytes, which leaves the rest for counts that need a read.
		small := unackedOffsets <= smallLag && *budget > CountBytes/2
		readAll := small || part.Hides() // hidden records, such as erased ones, must not count
		for _, r := range s.left {
			length := part.Span(r.Start, r.End)
			switch {
			case wantsAll && r.Start >= gapsBelow && !readAll: // each offset counts
				s.Left += length
			case r.End == s.High && r.Start >= gapsBelow && !readAll: // the tail of the log, whose count is cached
				fresh := recount(&scan, known[s.ID], r)
				if !s.unmoved() || unmoved <= maxUnmovedCounts {
					p.counts.known[s.ID] = fresh
				}
				s.Left += fresh.records + part.Span(fresh.End, r.End)
				s.AtMost = s.AtMost || fresh.End < r.End
			default: // only a read can tell; each offset that the budget does not cover counts as a record
				n, until := scan.count(r)
				s.Left += n + part.Span(until, r.End)
				s.AtMost = s.AtMost || until < r.End
			}
		}
		if small {
			s.Bytes = scan.bytes
		} else if unackedOffsets > 0 {
			// Estimate: scale the size of all unprocessed offsets by the share of them that counts.
			s.Bytes = uint64(float64(s.Bytes) * float64(s.Left) / float64(unackedOffsets))
		}
		if s.Left > 0 && len(all) <= maxConsumersWithAge {
			scan.budget = oldestBudget
			s.Oldest = scan.oldest(s.left)
			if s.Oldest != 0 { // its age counts from when it was due
				s.Oldest += delay
				s.OldestDelay = delay
			}
		}
	}
}

// Backlog returns the lag of the member's consumer. It may read records, so it must not be called on an event loop.
func (m *Member) Backlog() (wire.Backlog, error) {
	p := m.partition
	name := m.group.consumer.Name
	found := p.States(name)
	if len(found) == 0 {
		return wire.Backlog{}, errMoved(name)
	}
	partitions := int64(len(p.part.Stream().Partitions)) // a client asks all of them at once
	const coversAll = false
	p.CountLag(found, coversAll, new(CountBytes/partitions), new(oldestBytes/partitions))
	s := &found[0]
	backlog := wire.Backlog{
		Committed:     s.Floor,
		HighWatermark: s.High,
		Records:       s.Left,
		Oldest:        uint64(max(s.Oldest, 0)),
		AtMost:        s.AtMost,
	}
	return backlog, p.part.CheckLeads()
}

// wantsEachOffset reports whether a consumer with these filters gets a record for each offset at which one was stored.
func wantsEachOffset(p *replica.Partition, filters []string) bool {
	return env.CoversAll(p.Stream(), filters) && !streamnotes.Copied(p.Stream())
}

// countMatching returns how many records of the ranges match filters, but not except. If the budget is used up, or if it
// would have to read from object storage, the number is an upper limit.
func (p *Partition) countMatching(filters, except []string, ranges []consumers.Range,
	budget *int64) (records uint64, atMost bool) {
	part := p.part
	if except != nil && !definitions.Widens(except, filters, part.Stream().ForConsumers()) {
		// except covers all that filters matches in this stream, so no read is needed.
		return 0, false
	}
	scan := scanner{part: part, filters: filters, except: except, budget: budget}
	wantsAll := wantsEachOffset(part, filters) && !scope.Reaches(except, part.Stream()) && !part.Hides()
	gapsBelow := part.GapsBelow()
	for _, r := range ranges {
		if wantsAll && r.Start >= gapsBelow {
			records += part.Span(r.Start, r.End)
			continue
		}
		n, until := scan.count(r)
		records += n + part.Span(until, r.End)
		atMost = atMost || until < r.End
	}
	return records, atMost
}

// recount returns the number of matching records in r. If it saves work, it updates the cached count: it subtracts the
// records that the consumer has passed since, and adds the new ones. If the budget is used up, the result ends before r
// does.
func recount(scan *scanner, cached counted, r consumers.Range) counted {
	passed := r.Start - min(r.Start, cached.Start)
	overlaps := cached.Start <= r.Start && r.Start <= cached.End
	// An update reads the passed records, and a new count reads the rest of the cached range. Take the shorter read.
	savesWork := overlaps && passed <= cached.End-r.Start
	if !savesWork || !slices.Equal(cached.filters, scan.filters) {
		cached = counted{Start: r.Start, End: r.Start}
	}
	if cached.Start < r.Start {
		n, until := scan.count(consumers.Range{Start: cached.Start, End: r.Start})
		if until < r.Start {
			// The subtraction is incomplete, so the cached count is useless. The empty result counts nothing.
			return counted{Start: r.Start, End: r.Start}
		}
		cached.records -= min(n, cached.records)
		cached.Start = r.Start
	}
	n, until := scan.count(consumers.Range{Start: cached.End, End: r.End})
	cached.records += n
	cached.End = until
	cached.filters = scan.filters
	return cached
}

// maxConsumersWithAge is the largest number of consumers of a partition for which a list shows the age of the oldest
// record. Each takes a read.
const maxConsumersWithAge = 100
