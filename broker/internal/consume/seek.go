package consume

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// previewBytes is how many bytes of records a node reads to count what a seek repeats and skips.
const previewBytes = 512 << 20

// change moves, pauses or removes a consumer, or rejects one of its records. With c.Check it only works out the effect. It returns the state with the effect, or
// none if the partition has no consumer that the change concerns.
func (a *Partition) change(c *api.ConsumerChange, budget *int64) ([]State, error) {
	if err := cmp.Or(checkUsedHere(a.part.Stream(), c), a.AwaitCatalog(a.consumers.Ctx, c.Name)); err != nil {
		return nil, err
	}
	refused := func() bool { return !c.Check && !c.IsLocal() && a.inCatalog(c.Name) }
	if refused() {
		return nil, errImported(c.Name)
	}
	changed, err := a.changeClaimed(c, budget)
	if err == nil && refused() { // the import may have missed the change
		return nil, errImported(c.Name)
	} else if err == nil && !c.Check && len(changed) > 0 { // without the claim, because the door may wait for it
		if c.PauseUntil != nil {
			return changed, a.pauseExternal(c.Name, *c.PauseUntil)
		}
		a.consumers.idle.use(time.Now(), c.Name)
		a.consumers.OnConsumerChange(changed[0].StreamID, c.Name)
	}
	return changed, err
}

func (a *Partition) changeClaimed(c *api.ConsumerChange, budget *int64) (found []State, err error) {
	defer a.Claim(c.Name)()
	found = a.States(c.Name)
	if len(found) == 0 {
		return nil, nil
	}
	if c.Authorized != nil && !slices.ContainsFunc(c.Authorized, found[0].Scope().Equal) {
		return nil, nil
	}
	switch s := &found[0]; {
	case c.Reject != nil:
		err = a.reject(s, c)
	case c.PauseUntil != nil && c.Check:
	case c.PauseUntil != nil:
		err = a.pause(s.Name, *c.PauseUntil)
	case c.Remove && !c.Check:
		err = a.edit(s.Name, func(now *consumers.Consumer, out *consumers.Commands) { out.Remove(now.ID) })
	case !c.Remove:
		err = a.seek(s, c, budget)
	}
	return found, err
}

// edit replicates commands for a consumer, unless another request has removed it. add runs with mu. If the consumer is another one afterwards, its
// members end.
func (a *Partition) edit(name string, add func(now *consumers.Consumer, out *consumers.Commands)) error {
	err := a.Command(func(out *consumers.Commands) {
		if now := a.state.Consumer(name); now != nil {
			delete(a.fences, name) // a Kafka commit that is under way must not undo the change
			add(now, out)
		}
	})
	if err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.currentGroupLocked(name)
	a.followsLocked(name)
	return nil
}

func errMoved(name string) error {
	return &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable, Message: fmt.Sprintf("consumer %q was moved: consume again", name)}
}

// keepsFinished reports whether a seek to an offset only skips records. After any other seek, all records from that offset on come again.
func keepsFinished(kind wire.ConsumerKind, from, to uint64) bool {
	return kind == wire.KindQueue && to > from
}

// seek has a consumer go on elsewhere.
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
	case g.queue == nil || g.queue.CountHeld(to) > 0: // its program may not have begun with the record
		g.endLocked(errMoved(c.Name))
	default:
		g.queue.Pass(consumers.Range{End: to}, &a.commands)
		g.pumpLocked()
	}
}

// reject makes an unfinished record of a queue a dead letter. If there is no such record, s.Rejected stays nil.
func (a *Partition) reject(s *State, c *api.ConsumerChange) error {
	d := consumers.Dead{Offset: c.Reject.Offset, Reason: c.Reject.Reason}
	a.mu.Lock()
	now := a.state.Consumer(s.Name)
	open := now != nil && d.Offset < s.High && now.Next(d.Offset) == d.Offset
	if open {
		d.Deliveries = now.Deliveries(d.Offset)
	}
	a.mu.Unlock()
	if !open {
		return nil
	}
	subject, err := a.subjectAt(d.Offset, s.Config.Filters)
	if replica.Unread(err).Why == replica.Deleted {
		return nil
	}
	if subject == "" {
		return err
	}
	s.Rejected = &api.Rejected{Subject: subject, Deliveries: d.Deliveries}
	if c.Check {
		return nil
	}
	return a.deadLetterOne(now, s.Config.DeadLetter, d)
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
