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
func (p *Partition) Stored(name string) (s external.Stored, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.state.Consumer(name)
	if c == nil {
		return s, false
	}
	return p.storedOf(c), true
}

func (p *Partition) storedOf(c *consumers.Consumer) external.Stored {
	s := external.Stored{ID: c.ID, From: c.Floor, To: c.End(), Untold: c.Untold}
	skipped := p.part.Skipped()
	for _, r := range c.Left(c.Floor, s.To) {
		s.Open = slices.AppendSeq(s.Open, skipped.Used(r.Start, r.End).All)
	}
	return s
}

// Kept returns the progress, the settings and the counters of the consumer with this name.
func (p *Partition) Kept(name string) (k external.Kept, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.state.Consumer(name)
	if c == nil {
		return k, false
	}
	return external.Kept{
		Stored:   p.storedOf(c),
		Left:     c.Left(c.Floor, c.End()),
		Kind:     c.Config.Kind,
		Scope:    storedScope(p.part.Stream(), c),
		Note:     c.Note,
		Mark:     c.Counters(),
		Failures: c.Failures(),
	}, true
}

// Notes returns the note (the encoded settings) of each NATS consumer, by the consumer's name. A note is empty if the
// catalog has the settings.
func (p *Partition) Notes() map[string]string {
	st := p.part.Stream()
	p.mu.Lock()
	defer p.mu.Unlock()
	notes := make(map[string]string)
	for c := range p.state.All() {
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
func (p *Partition) Keep(name string, id, from uint64, config *wire.ConsumerConfig, note string) (uint64, error) {
	defer p.Changed(name)
	keep := func(out *consumers.Commands) { out.ConfigureNoted(name, from, config, note) }
	if id != 0 {
		return id, p.commandFor(name, id, func(_ *consumers.Consumer, out *consumers.Commands) { keep(out) })
	}
	if err := p.node.peers.CheckRoom(p.part.Stream(), p.part.Number); err != nil {
		return 0, err
	}
	if err := p.Command(keep); err != nil {
		return 0, err
	}
	// The NATS consumer has taken the name over in this stream, so a consumer of the catalog must leave the stream.
	if err := p.node.Definer.Leave(p.node.Ctx, name, p.part.Stream()); err != nil {
		return 0, err
	}
	return p.idOf(name)
}

func (p *Partition) idOf(name string) (uint64, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c := p.state.Consumer(name); c != nil {
		return c.ID, nil
	}
	return 0, external.ErrMoved
}

// commandFor changes a consumer as edit does, but only if it still has this ID. Otherwise it returns external.ErrMoved.
func (p *Partition) commandFor(name string, id uint64, add func(*consumers.Consumer, *consumers.Commands)) error {
	moved := external.ErrMoved
	err := p.edit(name, func(c *consumers.Consumer, out *consumers.Commands) {
		if c.ID == id {
			moved = nil
			add(c, out)
		}
	})
	return cmp.Or(err, moved)
}

// Store stores the progress of a consumer. Error: external.ErrMoved.
func (p *Partition) Store(name string, id uint64, progress *external.Progress) error {
	return p.commandFor(name, id, func(c *consumers.Consumer, out *consumers.Commands) {
		p.noteLostLocked(c, consumers.Range{Start: progress.Lost.Start, End: progress.Lost.End}, progress.Lost.Count)
		if progress.Told > 0 {
			p.commands.Told(id, progress.Told)
		}
		for _, r := range progress.Done {
			out.Done(id, r)
		}
		for i := range progress.Failures {
			out.Failed(id, &progress.Failures[i])
		}
		out.Mark(id, progress.Mark)
	})
}

// Restart moves a consumer to an offset, so that all records from there on are redelivered, and returns its new ID.
// Error: external.ErrMoved.
func (p *Partition) Restart(name string, id, offset uint64) (uint64, error) {
	start := uint64(p.part.Raft.LogStart())
	const keepsAcks = false
	seek := func(c *consumers.Consumer, _ *consumers.Commands) { p.seekLocked(c, start, offset, keepsAcks) }
	if err := p.commandFor(name, id, seek); err != nil {
		return 0, err
	}
	return p.idOf(name)
}

// natsMember stands for NATS clients among the members of a consumer.
const natsMember = "(NATS)"

// natsGracePeriod is added to Config.Expire for a NATS consumer, so that the front end has time to start running it.
// From then on, the front end decides when the consumer ends.
const natsGracePeriod = time.Minute

// Watch registers the live status of a NATS consumer, so that descriptions of it include that, until stop is called.
func (p *Partition) Watch(name string, use *atomic.Pointer[external.Use]) (stop func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.natsStatus == nil {
		p.natsStatus = make(map[string]*atomic.Pointer[external.Use])
	}
	p.natsStatus[name] = use
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.natsStatus[name] == use {
			// Only this registration is removed: a later Watch may have replaced it.
			delete(p.natsStatus, name)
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
