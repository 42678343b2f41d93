package consume

import (
	"math"

	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

// Needs returns the records that each consumer has not processed. A stream that removes a record once all consumers
// have acked it uses this to keep the others (package streamrules).
//
// The result includes consumers that only the catalog has so far. To find them, Needs compares the partition with the
// catalog, which also starts the steps that are due (follow.go).
func (p *Partition) Needs() (all []streamrules.Consumer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.state.Consumers() {
		one := streamrules.Consumer{ID: c.ID, Name: c.Name, Filters: c.Config.Filters}
		for _, r := range c.Left(0, math.MaxUint64) {
			one.Left.Append(offsets.Range(r))
		}
		var failed offsets.Set
		for _, r := range c.FailedJobs(consumers.Range{End: math.MaxUint64}) {
			failed.Append(offsets.Range(r))
		}
		one.Left = offsets.Union(one.Left, failed)
		// The mark of a NATS consumer lists the records that have used up their deliveries. They count as processed,
		// but the stream must keep them, because an application may still fetch them to handle the failure.
		if mark, ok := external.DecodeMark(c.Mark); ok {
			one.Left = offsets.Union(one.Left, mark.GivenUp())
		}
		all = append(all, one)
	}
	p.followLocked() // updates due: the names about which the partition and the catalog may differ
	// Until the partition has stored the start or the new filters of a consumer, that consumer may need any record.
	for name := range p.catalogSync.due {
		// Count a consumer whose definition the partition has yet to store, unless it does not read this stream.
		if s := p.planStepLocked(name); s.action == actionBind && s.reads {
			one := streamrules.Consumer{
				// It has no ID in the partition yet, so take one that no other has.
				ID:      math.MaxUint64 - s.definition.Revision,
				Name:    name,
				Filters: s.definition.Config.Filters,
			}
			one.Left.Append(offsets.Range{End: math.MaxUint64})
			all = append(all, one)
		}
	}
	return all
}

// PassRemoved marks the records of [from, to), which were removed on purpose, as processed for all consumers. So they
// do not count as lost when the caller deletes their segments.
func (p *Partition) PassRemoved(from, to uint64) error {
	p.awaitSteps() // a new consumer must be in p.state first, or the loop below would miss it
	removed := consumers.Range{Start: from, End: to}
	return p.Command(func(out *consumers.Commands) {
		for _, c := range p.state.Consumers() {
			// A queue can store any processed range, but a consumer group stores only its committed offset. If that is
			// below from, the group has unprocessed records before the range, and one offset cannot express that gap.
			canStore := c.Floor >= from || c.Config.Kind == wire.KindQueue
			if c.Floor < to && canStore {
				out.Finish(c, removed)
			}
			out.Discard(c.ID, c.FailedJobs(removed))
		}
	})
}
