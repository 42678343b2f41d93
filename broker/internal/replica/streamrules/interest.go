package streamrules

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file implements the retention policies of NATS that depend on consumers. With the policy Interest, a stream
// keeps a record only while some consumer whose filters match it has not acked it. A record that no consumer matches is
// dropped at once. With the policy WorkQueue, the first ack removes the record.

// interest is what a Stream with the policy Interest knows of the consumers.
type interest struct {
	present []Consumer // as of the last learnInterest
	// reviewed has the consumers as reviewInterest last saw them, by ID. Their Filters include every filter for which
	// records were kept since.
	reviewed map[uint64]Consumer
	// needsFullReview is set if the index has records that arrived under another policy.
	needsFullReview bool
}

// matches reports whether one of the consumer's filters matches a subject.
func (c *Consumer) matches(subject string) bool {
	return slices.ContainsFunc(c.Filters, func(f string) bool { return wire.Match(f, subject) })
}

// matches reports whether some consumer matches a subject.
func (i *interest) matches(subject string) bool {
	return slices.ContainsFunc(i.present, func(c Consumer) bool { return c.matches(subject) })
}

// neededByAny reports whether one of the consumers matches the record at an offset, and has not acked it.
func neededByAny(x *subjectindex.Index, all []Consumer, offset uint64) bool {
	subject := x.Names[x.At(offset)].Name
	return slices.ContainsFunc(all, func(c Consumer) bool { return c.Left.Has(offset) && c.matches(subject) })
}

// enforcesInterest reports whether the stream drops the records that no consumer needs. A stream that a restore or a
// mirror still fills does not, because it may not have its consumers yet.
func (s *Stream) enforcesInterest(r *Rules) bool {
	return r.Policy == Interest && r.Stores() && !r.stream.Restoring
}

// learnInterest loads the current consumers, before the index reads the records that are committed by now. The caller
// holds Mu.
func (s *Stream) learnInterest(r *Rules) {
	i := &s.interest
	if !s.enforcesInterest(r) {
		*i = interest{needsFullReview: true}
		return
	}
	i.present = s.log.Consumers()
	if i.reviewed == nil {
		i.reviewed = make(map[uint64]Consumer)
	}
	// Only add filters here. Records have been kept for the old ones too, and reviewInterest has to find those records.
	for _, c := range i.present {
		known := i.reviewed[c.ID]
		for _, f := range c.Filters {
			if !slices.Contains(known.Filters, f) {
				known.Filters = append(slices.Clip(known.Filters), f)
			}
		}
		i.reviewed[c.ID] = known
	}
}

// reviewInterest drops the records that no consumer needs any more, because consumers have acked them, changed their
// filters, or were deleted since the last review. It extends the index back to from.
func (s *Stream) reviewInterest(from uint64) error {
	r := s.Rules()
	if !s.enforcesInterest(r) {
		return nil
	}
	return s.LookFrom(from, func(x *subjectindex.Index) {
		consumers := s.log.Consumers()
		i := &s.interest
		// dropUnneeded drops the records of [start, end) that match the filters of c, and that no consumer needs.
		dropUnneeded := func(start, end uint64, c *Consumer) {
			for at := range x.In(start, end) {
				if c.matches(x.Names[x.At(at)].Name) && !neededByAny(x, consumers, at) {
					s.drop(at)
				}
			}
		}

		// Records that arrived under another policy.
		if i.needsFullReview {
			dropUnneeded(0, x.Next, &Consumer{Filters: []string{">"}})
		}

		// Records that each consumer has acked since the last review.
		seen := make(map[uint64]Consumer, len(consumers))
		for _, c := range consumers {
			before := i.reviewed[c.ID].Left
			seen[c.ID] = c
			if before == nil {
				// This is the consumer's first review, so any record may have been acked.
				before = offsets.Set{{End: x.Next}}
			}
			for _, acked := range before.Without(c.Left) {
				dropUnneeded(acked.Start, acked.End, &c)
			}
		}

		// Records that were kept for a consumer that has been deleted, or has other filters now.
		for id, before := range i.reviewed {
			if !slices.Equal(before.Filters, seen[id].Filters) {
				dropUnneeded(0, x.Next, &before)
			}
		}
		i.reviewed = seen
		i.needsFullReview = false
	})
}

// ConsumersChange removes the records of an interest stream that no consumer needs. The caller calls it before and
// after it creates, changes or deletes a consumer. from is the first offset that this consumer can get. Records below
// it may be left for Tend to remove.
func (s *Stream) ConsumersChange(from uint64) error {
	if !s.enforcesInterest(s.Rules()) {
		return nil
	}
	if err := s.reviewInterest(min(from, s.Rules().storeBeforeRemoval())); err != nil {
		return err
	}
	return s.storeDropped(from)
}

// Acknowledged handles a consumer's ack of records. It removes those that the stream's policy does not keep any more,
// and then calls save, which stores the ack. In the other order, a crash between the two steps would leave the records
// in a work queue for ever. If two consumers ack a record at the same time, each may leave it for the other, and Tend
// removes it later.
func (s *Stream) Acknowledged(consumer string, records []uint64, save func() error) error {
	r := s.Rules()
	if !r.Consumed() || len(records) == 0 {
		return save()
	}
	if err := s.removeAcked(r, consumer, slices.Sorted(slices.Values(records))); err != nil {
		return err
	}
	return save()
}

// removeAcked removes the records that a consumer has acked, unless another consumer of an interest stream needs them.
// records must be sorted.
func (s *Stream) removeAcked(r *Rules, consumer string, records []uint64) error {
	var others []Consumer
	if r.Policy == Interest {
		others = slices.DeleteFunc(s.log.Consumers(), func(c Consumer) bool { return c.Name == consumer })
	}
	var gone []uint64
	err := s.LookFrom(records[0], func(x *subjectindex.Index) {
		for _, at := range records {
			if x.At(at) != 0 && !neededByAny(x, others, at) {
				gone = append(gone, at)
			}
		}
	})
	if err != nil || len(gone) == 0 {
		return err
	}
	return s.removeWithDrops(offsets.Of(gone...), s.removeByRule)
}

// Follow removes records from a standby stream that its source has consumed. sources are the sorted names of the
// consumers at the source. Records stay that any other consumer here needs. That includes the copy of a consumer that
// was deleted at the source.
func (s *Stream) Follow(records offsets.Set, sources []string) error {
	r := s.Rules()
	if !r.Follows() || len(records) == 0 {
		return nil
	}
	others := slices.DeleteFunc(s.log.Consumers(), func(c Consumer) bool {
		_, found := slices.BinarySearch(sources, c.Name)
		return found
	})
	var kept offsets.Set
	if r.Policy == Interest && len(others) > 0 {
		err := s.LookFrom(records[0].Start, func(x *subjectindex.Index) {
			for _, some := range records {
				for at := range x.In(some.Start, some.End) {
					if neededByAny(x, others, at) {
						kept.Append(offsets.Range{Start: at, End: at + 1})
					}
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return s.log.Consume(records.Without(kept))
}
