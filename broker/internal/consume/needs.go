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
func (p *Partition) Needs() (all []streamrules.Consumer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.state.Consumers() {
		one := streamrules.Consumer{ID: c.ID, Name: c.Name, Filters: c.Config.Filters}
		for _, r := range c.Left(0, math.MaxUint64) {
			one.Left.Append(offsets.Range(r))
		}
		if mark, ok := external.DecodeMark(c.Mark); ok { // an application may still fetch its dead letters
			one.Left = offsets.Union(one.Left, mark.GivenUp())
		}
		all = append(all, one)
	}
	p.followLocked()
	// Until the partition has stored the start or the new filters of a consumer, that consumer may need any record.
	for name := range p.follower.due {
		if s := p.stepLocked(name); s.need == needBinding && s.reads {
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

// PassRemoved marks the removed records of [from, to) as processed for all consumers, so that they do not count as lost
// when the log start passes them.
func (p *Partition) PassRemoved(from, to uint64) error {
	p.awaitSteps()
	return p.Command(func(out *consumers.Commands) {
		for _, c := range p.state.Consumers() {
			canStore := c.Floor >= from || c.Config.Kind == wire.KindQueue // a consumer group stores only one offset
			if c.Floor < to && canStore {
				out.Done(c.ID, consumers.Range{Start: from, End: to})
			}
		}
	})
}
