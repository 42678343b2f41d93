package consume

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
)

// The NATS front end delivers records by itself, so NATS consumers have no members here. That front end uses the
// methods of this file to store and load their state.

// Stored returns the progress of the consumer with this name.
func (a *Partition) Stored(name string) (s external.Stored, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.state.Consumer(name)
	if c == nil {
		return s, false
	}
	return a.storedOf(c), true
}

func (a *Partition) storedOf(c *consumers.Consumer) external.Stored {
	s := external.Stored{ID: c.ID, From: c.Floor, To: c.End(), Untold: c.Untold}
	skipped := a.part.Skipped()
	for _, r := range c.Left(c.Floor, s.To) {
		s.Open = slices.AppendSeq(s.Open, skipped.Used(r.Start, r.End).All)
	}
	return s
}

// Kept returns the progress, the settings and the counters of the consumer with this name.
func (a *Partition) Kept(name string) (k external.Kept, ok bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.state.Consumer(name)
	if c == nil {
		return k, false
	}
	return external.Kept{
		Stored:   a.storedOf(c),
		Left:     c.Left(c.Floor, c.End()),
		Kind:     c.Config.Kind,
		Scope:    storedScope(a.part.Stream(), c),
		Note:     c.Note,
		Mark:     c.Counters(),
		Failures: c.Failures(),
	}, true
}

// Notes returns the note (the encoded settings) of each NATS consumer, by the consumer's name. A note is empty if the
// catalog has the settings.
func (a *Partition) Notes() map[string]string {
	st := a.part.Stream()
	a.mu.Lock()
	defer a.mu.Unlock()
	notes := make(map[string]string)
	for c := range a.state.All() {
		if ofNATS(st, c) {
			notes[c.Name] = c.Note
		}
	}
	return notes
}

// CountNATS asks the leader of a stream with one partition how many NATS consumers it has.
func CountNATS(ctx context.Context, replicas *replica.Replicas, st *catalog.Stream) (int, error) {
	var found []State
	request := consumersRequest{First: st.ID, Count: true}
	if err := replicas.AtLeader(ctx, st, 0, peer.AskConsumers, request, &found); err != nil {
		return 0, err
	}
	if len(found) != 1 || found[0].NATSCount == nil {
		return 0, errors.New("the answer of the leader has no count of consumers")
	}
	return *found[0].NATSCount, nil
}

// Keep creates a NATS consumer that begins at the offset from, and returns its ID. If there is one with this name, only
// its settings change. note is the settings as the NATS front end has encoded them. If id is not 0, there must be a
// consumer with that ID. The caller holds the lock on the name. Error: external.ErrMoved.
func (a *Partition) Keep(name string, id, from uint64, config *wire.ConsumerConfig, note string) (uint64, error) {
	defer a.Changed(name)
	keep := func(out *consumers.Commands) { out.ConfigureNoted(name, from, config, note) }
	if id != 0 {
		return id, a.commandFor(name, id, func(_ *consumers.Consumer, out *consumers.Commands) { keep(out) })
	}
	if err := a.node.peers.CheckRoom(a.part.Stream(), a.part.Number); err != nil {
		return 0, err
	}
	if err := a.Command(keep); err != nil {
		return 0, err
	}
	if err := a.node.Definer.Leave(a.node.Ctx, name, a.part.Stream()); err != nil {
		return 0, err
	}
	return a.idOf(name)
}

func (a *Partition) idOf(name string) (uint64, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if c := a.state.Consumer(name); c != nil {
		return c.ID, nil
	}
	return 0, external.ErrMoved
}

// commandFor changes a consumer as edit does, but only if it still has this ID. Otherwise it returns external.ErrMoved.
func (a *Partition) commandFor(name string, id uint64, add func(*consumers.Consumer, *consumers.Commands)) error {
	moved := external.ErrMoved
	err := a.edit(name, func(c *consumers.Consumer, out *consumers.Commands) {
		if c.ID == id {
			moved = nil
			add(c, out)
		}
	})
	return cmp.Or(err, moved)
}

// Store stores the progress of a consumer. Error: external.ErrMoved.
func (a *Partition) Store(name string, id uint64, p *external.Progress) error {
	return a.commandFor(name, id, func(c *consumers.Consumer, out *consumers.Commands) {
		a.noteLostLocked(c, consumers.Range{Start: p.Lost.Start, End: p.Lost.End}, p.Lost.Count)
		if p.Told > 0 {
			a.commands.Told(id, p.Told)
		}
		for _, r := range p.Done {
			out.Done(id, r)
		}
		for i := range p.Failures {
			out.Failed(id, &p.Failures[i])
		}
		out.Mark(id, p.Mark)
	})
}

// Restart moves a consumer to an offset, so that all records from there on are redelivered, and returns its new ID.
// Error: external.ErrMoved.
func (a *Partition) Restart(name string, id, offset uint64) (uint64, error) {
	start := uint64(a.part.Raft.LogStart())
	const keepsAcks = false
	seek := func(c *consumers.Consumer, _ *consumers.Commands) { a.seekLocked(c, start, offset, keepsAcks) }
	if err := a.commandFor(name, id, seek); err != nil {
		return 0, err
	}
	return a.idOf(name)
}

// natsMember stands for NATS clients among the members of a consumer.
const natsMember = "(NATS)"

// natsGracePeriod is added to Config.Expire for a NATS consumer, so that the front end has time to start running it.
// From then on, the front end decides when the consumer ends.
const natsGracePeriod = time.Minute

// Watch registers the live status of a NATS consumer, so that descriptions of it include that, until stop is called.
func (a *Partition) Watch(name string, use *atomic.Pointer[external.Use]) (stop func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.natsStatus == nil {
		a.natsStatus = make(map[string]*atomic.Pointer[external.Use])
	}
	a.natsStatus[name] = use
	return func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.natsStatus[name] == use {
			delete(a.natsStatus, name)
		}
	}
}

// addNATS corrects the description of a NATS consumer, from its subjects and its live status. status is nil if the NATS
// front end does not run it.
func (s *State) addNATS(subjects *scope.Consumer, status *atomic.Pointer[external.Use]) {
	s.Config.Filters = subjects.Reads
	s.DeliverTo = subjects.DeliverTo
	onlyHeld := s.failure != nil && s.failure.Reason == "" // the record was delivered, and has not failed
	if onlyHeld || status != nil {
		s.failure = nil
	}
	if status == nil {
		return
	}
	u := status.Load()
	s.InFlight = uint64(u.Held)
	s.Waiting = uint64(u.Due)
	maxSilence := DefaultSession
	if u.Held > 0 || !diagnose.Temporary(s.Config.Expire) { // clients are silent while they work
		maxSilence += max(consumers.DefaultAckWait, s.Config.AckWait)
	}
	if time.Since(u.Used) < maxSilence {
		s.Members = append(s.Members, natsMember)
	}
	if u.Failure.Deliveries > 0 && u.Failure.Offset >= s.Floor {
		s.failure = &u.Failure
	}
	s.Halted = u.Halted
}
