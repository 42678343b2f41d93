package consume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// ChangeConsumer sends a change to all nodes, which apply it in the partitions that they lead. It checks no
// permissions; see engine.Caller.ChangeConsumer.
func (cs *Consumers) ChangeConsumer(ctx context.Context, change api.ConsumerChange) ([]api.ConsumerState, error) {
	got, err := cs.askEveryone(ctx, consumersRequest{Name: change.Name, Change: &change}, nil)
	dryRunOfPause := change.Check && change.PauseUntil != nil
	if dryRunOfPause && slices.ContainsFunc(got.states, func(s State) bool { return s.Kafka }) {
		return nil, external.CannotPause(change.Name)
	}
	if errors.Is(err, raft.ErrNoPeer) && env.ToWire(err) == nil { // a refusal by another node says more
		err = &wire.Error{
			Code:       wire.CodeNotLeader,
			Bits:       wire.ErrorRetriable,
			RetryAfter: time.Second,
			Message:    "a node that may lead a partition of the consumer does not answer: repeat the call",
		}
	}
	return got.described(), err
}

// Preview returns what a seek would do in the partitions that the given servers lead. It leaves out servers that do not
// answer.
func (cs *Consumers) Preview(ctx context.Context, servers []raft.ServerID,
	change api.ConsumerChange) (all []api.ConsumerState) {
	change.Check = true
	request := consumersRequest{Name: change.Name, Change: &change}
	for r := range peer.AskAll[[]State](ctx, cs.peers, servers, peer.AskConsumers, request) {
		for _, s := range r.Reply {
			s.Stream = cs.Catalog.State().Streams[s.StreamID]
			if s.Stream != nil {
				all = append(all, s.ConsumerState)
			}
		}
	}
	return all
}

// CheckRoom returns an error if full disks would keep a partition of the stream from storing a change.
func (cs *Consumers) CheckRoom(st *catalog.Stream, c *api.ConsumerChange) error {
	for n := range uint32(len(st.Partitions)) {
		changed := !c.Check && coversPartition(c, n)
		if err := cs.peers.CheckRoom(st, n); changed && err != nil {
			return env.Concerning(err, wire.About{Consumer: c.Name})
		}
	}
	return nil
}

// NoteMoved forgets the failures of a consumer. Each node calls it when an operator has moved or removed the consumer,
// and so has dealt with them.
func (cs *Consumers) NoteMoved(name string, streams []uint64) {
	cs.Failures.Forget(func(f *diagnose.Cause) bool {
		own := f.Consumer == name && f.Kind != diagnose.Rewound
		outdated := own || f.Kind == diagnose.Matched
		return outdated && slices.Contains(streams, f.Stream)
	})
}

// concerns reports whether a change applies to a partition.
func concerns(c *api.ConsumerChange, p *replica.Partition) bool {
	return slices.Contains(c.Streams, p.Stream().ID) && coversPartition(c, p.Number)
}

func coversPartition(c *api.ConsumerChange, n uint32) bool {
	return c.Partition == nil || *c.Partition == n
}

// movesAll reports whether a change moves or removes a consumer in all partitions of its streams.
func movesAll(c *api.ConsumerChange) bool {
	moves := c.Reject == nil && c.PauseUntil == nil
	return moves && !c.Check && c.Partition == nil
}

// change moves, pauses or removes a consumer, or rejects one of its records. With c.Check it only computes the effect.
// It returns the consumer's state with that effect, or none if the partition has no consumer that the change concerns.
func (p *Partition) change(c *api.ConsumerChange, budget *int64) ([]State, error) {
	if err := cmp.Or(checkUsedHere(p.part.Stream(), c), p.AwaitCatalog(p.node.Ctx, c.Name)); err != nil {
		return nil, err
	}
	// The catalog can import a local consumer at any time. From then on, only the catalog may change it.
	belongsToCatalog := func() bool { return !c.Check && !c.IsLocal() && p.inCatalog(c.Name) }
	if belongsToCatalog() {
		return nil, errImported(c.Name)
	}
	changed, err := p.lockAndChange(c, budget)
	if err == nil && belongsToCatalog() {
		// The catalog has imported the consumer meanwhile, and may have copied it without this change.
		return nil, errImported(c.Name)
	}
	// This runs without the lock on the name, because the NATS front end may wait for that lock.
	if err == nil && !c.Check && len(changed) > 0 {
		if c.PauseUntil != nil {
			return changed, p.pauseNATS(c.Name, *c.PauseUntil)
		}
		p.node.idleKafkaGroups.use(time.Now(), c.Name)
		p.node.OnConsumerChange(changed[0].StreamID, c.Name)
	}
	return changed, err
}

// lockAndChange takes the lock on the consumer's name, and does the work of change.
func (p *Partition) lockAndChange(c *api.ConsumerChange, budget *int64) (found []State, err error) {
	defer p.Claim(c.Name)()
	if !c.Check {
		if err := p.storeIfUnmoved(c.Name); err != nil {
			return nil, err
		}
	}
	found = p.States(c.Name)
	if len(found) == 0 {
		return nil, nil
	}
	// Leave out a consumer whose subjects are not among those for which the client was authorized.
	if c.Authorized != nil && !slices.ContainsFunc(c.Authorized, found[0].Scope().Equal) {
		return nil, nil
	}
	switch s := &found[0]; {
	case c.Reject != nil:
		err = p.reject(s, c)
	case c.PauseUntil != nil && c.Check: // nothing to compute
	case c.PauseUntil != nil:
		err = p.pause(s.Name, *c.PauseUntil)
	case c.Remove && !c.Check:
		err = p.edit(s.Name, func(now *consumers.Consumer, out *consumers.Commands) { out.Remove(now.ID) })
	case !c.Remove:
		err = p.seek(s, c, budget)
	}
	return found, err
}

// edit calls add, with p.mu held, to add commands for a consumer, and replicates them. It skips add if another request
// has removed the consumer. If the commands move or remove the consumer, edit ends its members.
func (p *Partition) edit(name string, add func(now *consumers.Consumer, out *consumers.Commands)) error {
	if err := p.storeIfUnmoved(name); err != nil {
		return err
	}
	err := p.Command(func(out *consumers.Commands) {
		if now := p.state.Consumer(name); now != nil {
			delete(p.fences, name) // a Kafka commit that is under way must not undo the change
			add(now, out)
		}
	})
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.currentGroupLocked(name) // ends the members if the consumer was moved or removed
	p.syncNameLocked(name)
	return nil
}

// errMoved tells a member to join again after a seek.
func errMoved(name string) error {
	return &wire.Error{
		Code:    wire.CodeFenced,
		Bits:    wire.ErrorRetriable,
		Message: fmt.Sprintf("consumer %q was moved: consume again", name),
	}
}
