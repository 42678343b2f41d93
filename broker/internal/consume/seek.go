package consume

import (
	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// previewBytes is how many bytes of records a node reads to count what a seek repeats and skips.
const previewBytes = 512 << 20

// keepsFinished reports whether a seek to an offset only skips records. After any other seek, all records from that
// offset on come again.
func keepsFinished(kind wire.ConsumerKind, from, to uint64) bool {
	return kind == wire.KindQueue && to > from
}

// seek has a consumer continue elsewhere.
func (a *Partition) seek(s *State, c *api.ConsumerChange, budget *int64) (err error) {
	s.To, err = a.part.Resolve(c.Start)
	if err != nil {
		return err
	}
	var skipped, repeated []consumers.Range
	look := func(now *consumers.Consumer) (keeps bool) {
		s.Floor = now.Floor
		skipped = now.Left(s.Start, s.To)
		keeps = keepsFinished(now.Config.Kind, max(now.Floor, s.Start), s.To)
		if !keeps {
			repeated = now.Finished(s.To)
		}
		return keeps
	}
	if c.Check {
		a.mu.Lock()
		if now := a.state.Consumer(s.Name); now != nil {
			look(now)
		}
		a.mu.Unlock()
	} else if err := a.edit(s.Name, func(now *consumers.Consumer, out *consumers.Commands) {
		a.seekLocked(now, s.Start, s.To, look(now))
		if now.Since != 0 && c.Partition == nil { // for the partitions that lack it
			out.Since(s.Name, a.consumers.TimeOf(c.Start))
		}
	}); err != nil {
		return err
	}
	var moreSkipped, moreRepeated bool
	s.Moved = &api.Moved{Excepted: c.Except != nil}
	s.Moved.Skipped, moreSkipped = a.countMatching(s.Config.Filters, c.Except, skipped, budget)
	s.Moved.Repeated, moreRepeated = a.countMatching(s.Config.Filters, c.Except, repeated, budget)
	s.Moved.AtMost = moreSkipped || moreRepeated
	return nil
}

// seekLocked adds the commands for a seek. start is that of the log.
func (a *Partition) seekLocked(c *consumers.Consumer, start, to uint64, keeps bool) {
	a.passLostLocked(c, start)
	if !keeps {
		a.commands.Seek(c.ID, to)
		a.countRewind(c, to)
		return
	}
	a.commands.Done(c.ID, consumers.Range{End: to})
	switch g := a.groups[c.Name]; {
	case g == nil:
	case g.queue == nil || g.queue.CountHeld(to) > 0: // its application may not have begun with the record
		g.endLocked(errMoved(c.Name))
	default:
		g.queue.Pass(consumers.Range{End: to}, &a.commands)
		g.pumpLocked()
	}
}

// TimeOf returns the time that a start means now, in Unix ms, for partitions that resolve it later.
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
