package consume

import (
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// previewBytes is how many bytes of records a node reads to count what a seek repeats and skips.
const previewBytes = 512 << 20

// keepsAcked reports whether a seek only skips records, so that acked records stay acked. That holds for a forward
// seek of a queue. After any other seek, all records from the new offset on are redelivered.
func keepsAcked(kind wire.ConsumerKind, from, to uint64) bool {
	return kind == wire.KindQueue && to > from
}

// seek moves a consumer to c.Start in this partition, and sets s.To and s.Moved to describe the move. With c.Check, it
// only describes it. It subtracts the bytes that it reads from budget.
func (p *Partition) seek(s *State, c *api.ConsumerChange, budget *int64) (err error) {
	s.To, err = p.part.Resolve(c.Start)
	if err != nil {
		return err
	}
	var skipped, repeated []consumers.Range
	// measure sets skipped and repeated, and returns the result of keepsAcked.
	measure := func(current *consumers.Consumer) (keeps bool) {
		s.Floor = current.Floor
		skipped = current.Left(s.Start, s.To)
		if c.Except != nil { // a preview of other filters, with which the queue also discards failed jobs
			skipped = append(skipped, current.FailedJobs(consumers.Range{Start: s.Start, End: s.To})...)
		}
		keeps = keepsAcked(current.Config.Kind, max(current.Floor, s.Start), s.To)
		if !keeps {
			repeated = current.Finished(s.To)
		}
		return keeps
	}
	if c.Check {
		p.mu.Lock()
		if current := p.consumerLocked(s.Name); current != nil {
			measure(current)
		}
		p.mu.Unlock()
	} else {
		err := p.edit(s.Name, func(current *consumers.Consumer, out *consumers.Commands) {
			p.seekLocked(current, s.Start, s.To, measure(current))
			if current.Since != 0 && c.Partition == nil { // for the partitions that lack the consumer
				out.Since(s.Name, p.node.TimeOf(c.Start))
			}
		})
		if err != nil {
			return err
		}
	}
	var skippedInexact, repeatedInexact bool
	s.Moved = &api.Moved{Excepted: c.Except != nil}
	s.Moved.Skipped, skippedInexact = p.countMatching(s.Config.Filters, c.Except, skipped, budget)
	s.Moved.Repeated, repeatedInexact = p.countMatching(s.Config.Filters, c.Except, repeated, budget)
	s.Moved.AtMost = skippedInexact || repeatedInexact
	return nil
}

// seekLocked adds the commands that move a consumer to the offset to. Without keepAcks, all records from there on are
// redelivered. With it, the seek only marks the records before that offset as processed; see keepsAcked. Failed
// jobs stay, unless they are redelivered.
func (p *Partition) seekLocked(c *consumers.Consumer, logStart, to uint64, keepAcks bool) {
	p.countLostOnMoveLocked(c, logStart)
	if !keepAcks {
		p.commands.Seek(c.ID, to)
		p.countRewind(c, to)
		return
	}
	p.skipLocked(c, consumers.Range{End: to})
}

// skipLocked adds the commands that mark records as processed. The ranges must ascend, and each record before or
// between them must be done or reopened.
func (p *Partition) skipLocked(c *consumers.Consumer, all ...consumers.Range) {
	for _, r := range all {
		p.commands.Finish(c, r)
	}
	g := p.groups[c.Name]
	held := func(r consumers.Range) bool { return g.queue.CountHeld(r.End) > g.queue.CountHeld(r.Start) }
	switch {
	case g == nil:
	case g.queue == nil || slices.ContainsFunc(all, held):
		// A member has records that are skipped, and may not have begun with them. Only ending it takes them back.
		g.endLocked(errMoved(c.Name))
	default:
		// No worker holds a skipped record, so the workers can stay.
		for _, r := range all {
			g.queue.Pass(r, &p.commands)
		}
		g.pumpLocked()
	}
}

// TimeOf converts a start position to a time in Unix ms, for partitions that resolve it later. The time 1 is before
// every record, so it stands for the first one.
func (cs *Consumers) TimeOf(start wire.Start) int64 {
	next := cs.Config().Clock().UnixMilli() + 1
	switch start.From {
	case wire.FromNext, wire.FromLast:
		return next
	case wire.FromTime:
		return max(1, int64(min(start.Value, uint64(next))))
	}
	return 1
}
