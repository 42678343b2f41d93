package consume

import (
	"bytes"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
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

// lookAtLeft sets the oldest unfinished record of the consumers that do not keep up, and how well their next records
// could be spread.
func (a *Partition) lookAtLeft(all []State, budget *int64) {
	for i := range all {
		s := &all[i]
		late := s.Oldest != 0 && time.Since(time.UnixMilli(s.Oldest)) >= lookAfter
		keepsUp := !late && s.failure == nil
		if s.Left == 0 || keepsUp {
			continue
		}
		granted := min(*budget, lookBytes)
		left := granted
		together := make(map[any]int)
		seen := 0
		c := scanner{part: a.part, filters: s.Config.Filters, budget: &left}
		c.each(s.left, func(subject string, rec *replica.Record) bool {
			key := rec.Key
			seen++
			if seen == 1 {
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

// addFailure adds what the state knows of the oldest record. If that could not be read, it may be erased, and an error
// may quote it.
func (s *State) addFailure(mayBeErased bool) {
	f := s.failure
	if f == nil {
		return
	}
	isOldest := len(s.left) > 0 && s.left[0].Start == f.Offset
	if s.OldestRecord == nil && isOldest && !mayBeErased {
		s.OldestRecord = &api.UnfinishedRecord{Offset: f.Offset}
	}
	if r := s.OldestRecord; r != nil && r.Offset >= f.Offset && r.Offset-f.Offset < f.Count {
		r.Failures = f.Deliveries
		r.LastError = f.Reason
		r.Rejected = f.Rejected
	}
}
