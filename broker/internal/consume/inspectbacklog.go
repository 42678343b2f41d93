package consume

import (
	"bytes"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// inspectAfter is how old a consumer's oldest unprocessed record must be before the node inspects it. A record that
	// has failed is inspected at once.
	inspectAfter = 10 * time.Second
	// inspectRecords and inspectBytes limit how much of a backlog the node reads to inspect its keys.
	inspectRecords = 1000
	inspectBytes   = 256 << 10
	// minCrowdingSample is the smallest sample from which the node computes State.Crowding.
	minCrowdingSample = 10
)

// inspectBacklogs reads the start of the backlog of each consumer that does not keep up. It sets OldestRecord, and
// Crowding: the largest share of those records that could not be processed in parallel. For a queue, these are records
// with the same key. For a consumer group, they would share a partition even if the stream had twice as many. It
// subtracts the bytes that it reads from budget.
func (p *Partition) inspectBacklogs(all []State, budget *int64) {
	for i := range all {
		s := &all[i]
		p.inspectFailed(s, budget)
		late := s.Oldest != 0 && time.Since(time.UnixMilli(s.Oldest)) >= inspectAfter
		keepsUp := !late && s.failure == nil
		if s.Left == 0 || keepsUp {
			continue
		}
		granted := min(*budget, inspectBytes)
		remaining := granted
		recordsPerLane := make(map[any]int) // a lane is a key in a queue, and a partition in a consumer group
		seen := 0
		scan := scanner{part: p.part, filters: s.Config.Filters, budget: &remaining}
		scan.each(s.left, func(subject string, rec *replica.Record) bool {
			key := rec.Key
			seen++
			if seen == 1 {
				s.OldestRecord = &api.UnfinishedRecord{Offset: rec.Offset, Subject: subject, Key: bytes.Clone(key)}
			}
			if s.Config.Kind != wire.KindQueue {
				recordsPerLane[wire.PartitionOf(subject, key, 2*uint32(len(p.part.Stream().Partitions)))]++
			} else if len(key) > 0 {
				recordsPerLane[string(key)]++
			}
			return late && seen < inspectRecords
		})
		*budget -= granted - remaining
		if seen >= minCrowdingSample {
			most := 1
			for _, n := range recordsPerLane {
				most = max(most, n)
			}
			s.Crowding = float64(most) / float64(seen)
		}
		s.addFailure(p.part.Hides())
	}
}

// inspectFailed sets s.NewestFailed if it can read that record. So it never shows the reason of an erased one.
func (p *Partition) inspectFailed(s *State, budget *int64) {
	why := s.reason
	if why.Empty() {
		return
	}
	scan := scanner{part: p.part, filters: s.Config.Filters, budget: budget}
	scan.each([]consumers.Range{{Start: why.End - 1, End: why.End}}, func(subject string, rec *replica.Record) bool {
		s.NewestFailed = &api.UnfinishedRecord{
			Offset:    rec.Offset,
			Subject:   subject,
			Key:       bytes.Clone(rec.Key[:min(len(rec.Key), api.MaxListedKey)]),
			Failures:  why.Deliveries,
			LastError: why.Text,
		}
		return false
	})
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
