package consume

import (
	"errors"
	"slices"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/consume/deliver"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/storage"
)

// countBytes is how many bytes of records a node reads for one list of consumers, to count what they have left.
const countBytes = 64 << 20

// oldestBytes is how many it reads besides, to find the oldest records that they have left. So one long count does not hide those of all others.
const oldestBytes = 16 << 20

// fewLeft is up to how many records the node reads to learn their size. For more, it estimates the size.
const fewLeft = 1 << 10

// counts remembers how many records the consumers of one partition had left, so that the next count reads only what has changed since.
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

// leftCounter counts the records of a partition that match filters.
type leftCounter struct {
	part    *replica.Partition
	filters []string
	budget  *int64 // how many more bytes it may read
	bytes   uint64 // size of the records that were counted
	closed  bool   // the partition is, so it tries no further range
	deliver.Builder
}

// countLeft sets how many records each consumer has left, and since when. If the budget is used up, the number is an upper limit. The search
// for the oldest record has a budget of its own.
func (a *Partition) countLeft(all []State, everyone bool, budget, forOldest *int64) {
	p := a.part
	a.counts.mu.Lock()
	defer a.counts.mu.Unlock()
	known := a.counts.known
	if everyone || known == nil {
		a.counts.known = make(map[uint64]counted) // without those that were removed
	}
	settled := gapsBelow(p)
	for i := range all {
		s := &all[i]
		c, delay := leftCounter{part: p, filters: s.Config.Filters, budget: forOldest}, int64(0)
		if s.delays && len(all) <= mostAged {
			delay = s.passDelayed(&c, nowMs(), a.consumers.skew())
		}
		c.budget = budget
		wantsAll := env.CoversAll(p.Stream(), c.filters)
		s.Counted, s.AtMost, s.Left = true, false, 0
		before := s.unacked()
		few := before <= fewLeft && *budget > countBytes/2
		readAll := few || p.Hides()
		for _, r := range s.left {
			length := p.Span(r.Start, r.End)
			switch {
			case wantsAll && r.Start >= settled && !readAll:
				s.Left += length
			case r.End == s.High && r.Start >= settled && !readAll:
				now := c.update(known[s.ID], r)
				a.counts.known[s.ID] = now
				s.Left += now.records + p.Span(now.End, r.End)
				s.AtMost = s.AtMost || now.End < r.End
			default:
				n, until := c.count(r)
				s.Left += n + p.Span(until, r.End)
				s.AtMost = s.AtMost || until < r.End
			}
		}
		if few {
			s.Bytes = c.bytes
		} else if before > 0 {
			s.Bytes = uint64(float64(s.Bytes) * float64(s.Left) / float64(before))
		}
		if s.Left > 0 && len(all) <= mostAged {
			c.budget = forOldest
			if s.Oldest = c.oldest(s.left); s.Oldest != 0 { // its age counts from when it was due
				s.Oldest, s.OldestDelay = s.Oldest+delay, delay
			}
		}
	}
}

// Backlog returns the lag of the member's consumer. It may read records, so it must not be called on a loop.
func (m *Member) Backlog() (wire.Backlog, error) {
	a, name := m.of, m.group.consumer.Name
	found := a.States(name)
	if len(found) == 0 {
		return wire.Backlog{}, consumerMoved(name)
	}
	partitions := int64(len(a.part.Stream().Partitions)) // a client asks all of them at once
	a.countLeft(found, false, new(countBytes/partitions), new(oldestBytes/partitions))
	s := &found[0]
	return wire.Backlog{Committed: s.Floor, HighWatermark: s.High, Records: s.Left, Oldest: uint64(max(s.Oldest, 0)),
		AtMost: s.AtMost}, a.part.CheckLeads()
}

// gapsBelow returns the offset below which records may have been removed from the middle of the log.
func gapsBelow(p *replica.Partition) uint64 {
	if b := p.Raft.Log().Bounds(); b.Settled > b.Start {
		return uint64(b.Settled)
	}
	return 0
}

// countMatching returns how many records of the ranges a consumer with these filters would get. If the budget is used up, or if it would have to
// read from the object store, the number is an upper limit.
func (a *Partition) countMatching(filters []string, ranges []consumers.Range, budget *int64) (records uint64, atMost bool) {
	p := a.part
	c := leftCounter{part: p, filters: filters, budget: budget}
	wantsAll, settled := env.CoversAll(p.Stream(), filters) && !p.Hides(), gapsBelow(p)
	for _, r := range ranges {
		if wantsAll && r.Start >= settled {
			records += p.Span(r.Start, r.End)
			continue
		}
		n, until := c.count(r)
		records += n + p.Span(until, r.End)
		atMost = atMost || until < r.End
	}
	return records, atMost
}

// update returns the number of matching records in r. It begins with an earlier count if that saves work. If the budget is used up, the result
// ends before r does.
func (c *leftCounter) update(now counted, r consumers.Range) counted {
	passed := r.Start - min(r.Start, now.Start)
	if now.Start > r.Start || now.End < r.Start || passed > now.End-r.Start || !slices.Equal(now.filters, c.filters) {
		now = counted{Range: consumers.Range{Start: r.Start, End: r.Start}}
	}
	if now.Start < r.Start {
		n, until := c.count(consumers.Range{Start: now.Start, End: r.Start})
		if until < r.Start {
			return counted{Range: consumers.Range{Start: r.Start, End: r.Start}}
		}
		now.records -= min(n, now.records)
		now.Start = r.Start
	}
	n, until := c.count(consumers.Range{Start: now.End, End: r.End})
	now.records += n
	now.End, now.filters = until, c.filters
	return now
}

// count returns the number of matching records in r, and where it had to stop.
func (c *leftCounter) count(r consumers.Range) (n, until uint64) {
	until = c.read(r, replica.ChunkBytes, func(_ int64, more uint64) bool {
		n += more
		return true
	})
	return n, until
}

// oldest returns when the broker received the first matching record of the ranges, in Unix ms. If it does not find one within the budget, it
// returns the time of an earlier record; 0 if there is none. For a record in the object store, it returns the time of the last one in its object.
func (c *leftCounter) oldest(ranges []consumers.Range) (ms int64) {
	if len(ranges) > 0 && ranges[0].Start < uint64(c.part.Raft.LocalStart()) { // a count does not read the object store
		if chunk := c.part.Tier.State().Find(storage.Offset(ranges[0].Start)); chunk != nil {
			return c.part.StoredAt(uint64(chunk.End-1), chunk.Time)
		}
	}
	found := false
	for _, r := range ranges {
		c.read(r, 1, func(received int64, n uint64) bool {
			ms, found = received, n > 0
			return !found
		})
		if found {
			break
		}
	}
	return ms
}

// read calls visit for each run with records of r: when the broker received it, and how many of them match. It ends when visit returns
// false or the budget is used up, and returns where that was.
func (c *leftCounter) read(r consumers.Range, chunk int, visit func(received int64, n uint64) bool) (until uint64) {
	return c.runs(r, chunk, func(run replica.Run, within consumers.Range) bool {
		n, err := c.inRun(run, within)
		return err == nil && visit(c.part.StoredAt(run.Base, int64(run.Time)), n)
	})
}

// runs is read with the runs themselves. Only their records that are within the range count.
func (c *leftCounter) runs(r consumers.Range, chunk int, visit func(run replica.Run, within consumers.Range) bool) (until uint64) {
	if r.Start >= r.End {
		return r.End
	}
	if *c.budget <= 0 || c.closed {
		return r.Start
	}
	reader := c.part.Survey(r.Start, false)
	defer reader.Close()
	for *c.budget > 0 && reader.Position() < r.End {
		from, scanned := reader.Position(), reader.Scanned()
		got, err := reader.Next(r.End, int(min(int64(chunk), *c.budget)))
		if err != nil {
			c.closed = errors.Is(err, storage.ErrClosed)
			break
		}
		if reader.Position() == from {
			return r.End
		}
		*c.budget -= reader.Scanned() - scanned + 1
		for run := range got.Runs {
			if !visit(run, consumers.Range{Start: from, End: r.End}) {
				return min(max(run.Base, from), r.End)
			}
		}
	}
	return min(reader.Position(), r.End)
}

// inRun returns how many records of a run are in r and match.
func (c *leftCounter) inRun(run replica.Run, r consumers.Range) (n uint64, err error) {
	baseOffset := run.Base
	for rest := run.Batches; len(rest) > 0; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return n, err
		}
		rest = rest[len(b.Bytes):]
		from, to := max(baseOffset, r.Start), min(baseOffset+uint64(b.Span), r.End)
		switch {
		case from >= to, !b.Mixed() && !env.Matches(c.filters, b.Subject):
		case !b.Mixed() && !b.Filtered():
			n += to - from
			c.bytes += uint64(len(b.Bytes)) * (to - from) / uint64(b.Count)
		default:
			raw, err := c.Open(&b)
			if err != nil {
				return n, err
			}
			it := b.Iterate(raw)
			for rec := (wire.Record{}); it.Next(&rec); {
				at := baseOffset + uint64(rec.OffsetDelta)
				if at >= from && at < to && (!b.Mixed() || env.Matches(c.filters, rec.Subject)) {
					n++
					c.bytes += uint64(len(b.Bytes)) / uint64(b.Count)
				}
			}
			if it.Err() != nil {
				return n, it.Err()
			}
		}
		baseOffset += uint64(b.Span)
	}
	return n, nil
}
