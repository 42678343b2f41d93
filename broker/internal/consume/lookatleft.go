package consume

import (
	"bytes"
	"time"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/env"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// lookAfter is how old the oldest unfinished record of a consumer is before the node looks at it, unless it has failed.
	lookAfter = 10 * time.Second
	// The node looks at the keys of so many unfinished records, and reads at most about so many bytes for that.
	lookRecords = 1000
	lookBytes   = 256 << 10
	// fewestRecords is how many it must have seen to say how they spread.
	fewestRecords = 10
)

// lookAtLeft sets the oldest unfinished record of the consumers that do not keep up, and how well their next records could be spread.
func (a *Partition) lookAtLeft(all []State, budget *int64) {
	for i := range all {
		s := &all[i]
		late := s.Oldest != 0 && time.Since(time.UnixMilli(s.Oldest)) >= lookAfter
		if s.Left == 0 || !late && s.failure == nil {
			continue
		}
		granted := min(*budget, lookBytes)
		left, together, seen := granted, make(map[any]int), 0
		c := leftCounter{part: a.part, filters: s.Config.Filters, budget: &left}
		c.each(s.left, func(subject string, rec *replica.Record) bool {
			key := rec.Key
			if seen++; seen == 1 {
				s.OldestRecord = &api.UnfinishedRecord{Offset: rec.Offset, Subject: subject, Key: bytes.Clone(key)}
			}
			if s.Config.Kind != wire.KindQueue {
				together[wire.PartitionOf(subject, key, 2*uint32(len(a.part.Stream().Partitions)))]++
			} else if len(key) > 0 {
				together[string(key)]++
			}
			return late && seen < lookRecords
		})
		*budget -= granted - left
		if seen >= fewestRecords {
			most := 1
			for _, n := range together {
				most = max(most, n)
			}
			s.Crowding = float64(most) / float64(seen)
		}
		s.addFailure(a.part.Hides())
	}
}

// addFailure adds what the state knows of the oldest record. If that could not be read, it may be erased, and an error may quote it.
func (s *State) addFailure(mayBeErased bool) {
	f := s.failure
	if f == nil {
		return
	}
	if s.OldestRecord == nil && len(s.left) > 0 && s.left[0].Start == f.Offset && !mayBeErased {
		s.OldestRecord = &api.UnfinishedRecord{Offset: f.Offset}
	}
	if r := s.OldestRecord; r != nil && r.Offset >= f.Offset && r.Offset-f.Offset < f.Count {
		r.Failures, r.LastError, r.Rejected = f.Deliveries, f.Reason, f.Rejected
	}
}

// each calls visit for the matching records of the ranges, until it returns false, the budget is used up or a record cannot be read. rec is
// only valid during the call.
func (c *leftCounter) each(ranges []consumers.Range, visit func(subject string, rec *replica.Record) bool) {
	more := true
	for _, r := range ranges {
		until := c.runs(r, 1, func(run replica.Run, within consumers.Range) bool {
			more = c.eachInRun(run, within, visit)
			return more
		})
		if !more || until < r.End {
			return
		}
	}
}

func (c *leftCounter) eachInRun(run replica.Run, r consumers.Range, visit func(subject string, rec *replica.Record) bool) (more bool) {
	for baseOffset, rest := run.Base, run.Batches; len(rest) > 0 && baseOffset < r.End; {
		b, err := wire.ParseBatch(rest)
		if err != nil {
			return false
		}
		if baseOffset+uint64(b.Span) > r.Start && (b.Mixed() || env.Matches(c.filters, b.Subject)) {
			raw, err := c.Open(&b)
			if err != nil {
				return false
			}
			it := b.Iterate(raw)
			for rec := (wire.Record{}); it.Next(&rec); {
				at, subject := baseOffset+uint64(rec.OffsetDelta), b.Subject
				if b.Mixed() {
					subject = rec.Subject
				}
				if at >= r.Start && at < r.End && env.Matches(c.filters, subject) && !visit(string(subject), &replica.Record{Record: &rec, Offset: at, Stored: int64(run.Time)}) {
					return false
				}
			}
		}
		baseOffset, rest = baseOffset+uint64(b.Span), rest[len(b.Bytes):]
	}
	return true
}
