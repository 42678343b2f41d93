package consume

import (
	"bytes"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// lookAfter is how old a consumer's oldest unprocessed record must be before the node inspects it. A record that
	// has failed is inspected at once.
	lookAfter = 10 * time.Second
	// lookRecords and lookBytes limit how much of a backlog the node reads to inspect its keys.
	lookRecords = 1000
	lookBytes   = 256 << 10
	// fewestRecords is the smallest sample from which the node computes State.Crowding.
	fewestRecords = 10
)

// inspectBacklogs reads the start of the backlog of each consumer that does not keep up. It sets OldestRecord, and
// Crowding: the largest share of those records that could not be processed in parallel. For a queue, these are records
// with the same key. For a consumer group, they would share a partition even if the stream had twice as many. It
// subtracts the bytes that it reads from budget.
func (a *Partition) inspectBacklogs(all []State, budget *int64) {
	for i := range all {
		s := &all[i]
		late := s.Oldest != 0 && time.Since(time.UnixMilli(s.Oldest)) >= lookAfter
		keepsUp := !late && s.failure == nil
		if s.Left == 0 || keepsUp {
			continue
		}
		granted := min(*budget, lookBytes)
		left := granted
		together := make(map[any]int) // records by key or by partition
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

// addFailure adds the failures and the last error to s.OldestRecord. If that record could not be read and may be
// erased, it adds nothing, because the error may quote the record.
func (s *State) addFailure(mayBeErased bool) {
	f := s.failure
	if f == nil {
		return
	}
	isOldest := len(s.left) > 0 && s.left[0].Start == f.Offset
	if s.OldestRecord == nil && isOldest && !mayBeErased {
		s.OldestRecord = &api.UnfinishedRecord{Offset: f.Offset}
	}
	r := s.OldestRecord
	if r != nil && r.Offset >= f.Offset && r.Offset-f.Offset < f.Count {
		r.Failures = f.Deliveries
		r.LastError = f.Reason
		r.Rejected = f.Rejected
	}
}
