package streamrules

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// interest is what a Stream with the policy Interest knows of the consumers.
type interest struct {
	present  []Consumer
	reviewed map[uint64]Consumer // by ID, as reviewInterest last saw them, with all filters for which records have stayed since
	late     bool                // the index has records that came under another policy
}

func (c *Consumer) matches(subject string) bool {
	return slices.ContainsFunc(c.Filters, func(f string) bool { return wire.Match(f, subject) })
}

func (i *interest) matches(subject string) bool {
	return slices.ContainsFunc(i.present, func(c Consumer) bool { return c.matches(subject) })
}

// needed reports whether one of the consumers has yet to finish a record of the index.
func needed(x *subjectindex.Index, all []Consumer, offset uint64) bool {
	subject := x.Names[x.At(offset)].Name
	return slices.ContainsFunc(all, func(c Consumer) bool { return c.Left.Has(offset) && c.matches(subject) })
}

// heeds reports whether records go that no consumer wants. A mirror may not have its consumers yet.
func (s *Stream) heeds(r *Rules) bool {
	return r.Policy == Interest && r.Stores() && !r.stream.Restoring
}

// learnInterest prepares for records that are committed by now. The caller holds Mu.
func (s *Stream) learnInterest(r *Rules) {
	i := &s.interest
	if !s.heeds(r) {
		*i = interest{late: true}
		return
	}
	i.present = s.log.Consumers()
	if i.reviewed == nil {
		i.reviewed = make(map[uint64]Consumer)
	}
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

// reviewInterest drops the records that no consumer needs since one has gone or changed, or has finished them.
func (s *Stream) reviewInterest(from uint64) error {
	r := s.Rules()
	if !s.heeds(r) {
		return nil
	}
	return s.LookFrom(from, func(x *subjectindex.Index) {
		now := s.log.Consumers()
		i := &s.interest
		review := func(from, to uint64, of *Consumer) {
			for at := range x.In(from, to) {
				if of.matches(x.Names[x.At(at)].Name) && !needed(x, now, at) {
					s.drop(at)
				}
			}
		}
		if i.late {
			review(0, x.Next, &Consumer{Filters: []string{">"}})
		}
		seen := make(map[uint64]Consumer, len(now))
		for _, c := range now {
			before := i.reviewed[c.ID].Left
			seen[c.ID] = c
			if before == nil {
				before = offsets.Set{{End: x.Next}}
			}
			for _, finished := range before.Without(c.Left) {
				review(finished.Start, finished.End, &c)
			}
		}
		for id, before := range i.reviewed {
			if !slices.Equal(before.Filters, seen[id].Filters) {
				review(0, x.Next, &before)
			}
		}
		i.reviewed = seen
		i.late = false
	})
}

// ConsumersChange has to be called before and after a consumer is made, changed or removed. The consumer gets no record
// below from. Tend looks after those.
func (s *Stream) ConsumersChange(from uint64) error {
	if !s.heeds(s.Rules()) {
		return nil
	}
	if err := s.reviewInterest(min(from, s.Rules().removalNeeds())); err != nil {
		return err
	}
	return s.storeDropped(from)
}

// Acknowledged calls save, which stores that a consumer has finished records. If they go then, it removes them first: after a crash between
// the two, nobody would look at the records of a work queue again. If two consumers each leave a record to the other, Tend removes it.
func (s *Stream) Acknowledged(consumer string, records []uint64, save func() error) error {
	r := s.Rules()
	if !r.Consumed() || len(records) == 0 {
		return save()
	}
	if err := s.release(r, consumer, slices.Sorted(slices.Values(records))); err != nil {
		return err
	}
	return save()
}

// release removes those of the records that no other consumer needs.
func (s *Stream) release(r *Rules, consumer string, records []uint64) error {
	var others []Consumer
	if r.Policy == Interest {
		others = slices.DeleteFunc(s.log.Consumers(), func(c Consumer) bool { return c.Name == consumer })
	}
	var gone []uint64
	err := s.LookFrom(records[0], func(x *subjectindex.Index) {
		for _, at := range records {
			if x.At(at) != 0 && !needed(x, others, at) {
				gone = append(gone, at)
			}
		}
	})
	if err != nil || len(gone) == 0 {
		return err
	}
	return s.remove(offsets.Of(gone...), s.store)
}

// Follow removes records from a standby stream that its source has consumed. sources are the sorted names of the consumers
// there. The deletion of a consumer deletes nothing here, so its copy keeps its interest.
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
		if err := s.LookFrom(records[0].Start, func(x *subjectindex.Index) {
			for _, some := range records {
				for at := range x.In(some.Start, some.End) {
					if needed(x, others, at) {
						kept.Append(offsets.Range{Start: at, End: at + 1})
					}
				}
			}
		}); err != nil {
			return err
		}
	}
	return s.log.Consume(records.Without(kept))
}
