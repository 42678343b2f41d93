package broker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/admin"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/consumers"
)

// adminConsumers answers the admin API about consumers (admin.Consumers). Only the leaders of partitions know their members, so it asks all nodes.
type adminConsumers struct{ n *Node }

// consumersRequest asks a node about the consumers in the partitions that it leads, or changes one there.
type consumersRequest struct {
	Name   string                `json:"name,omitempty"` // empty: all
	Change *admin.ConsumerChange `json:"change,omitempty"`

	// First is the number of a stream. The node answers only with the consumers of its partition 0, if it leads that.
	First uint64 `json:"first,omitempty"`
}

// consumerState is admin.ConsumerState with the number of the stream. A node may not know the stream yet that another one names.
type consumerState struct {
	admin.ConsumerState
	StreamID uint64

	// Leads is only in the last element of an answer, which has nothing else: the groups of the partitions that the node leads. Older versions
	// ignore this element, since its stream does not exist, and do not send one.
	Leads []uint64

	id   uint64            // of the consumer
	left []consumers.Range // unfinished records, whether they match the filters or not
}

// consumersHere answers for the partitions that this node leads.
func (n *Node) consumersHere(r consumersRequest) (all []consumerState, err error) {
	if r.First != 0 {
		p, err := n.findLed(r.First, 0)
		if err != nil {
			return nil, err
		}
		return consumersOf(p).states(""), nil
	}
	budget := int64(countBytes)
	if r.Change != nil {
		budget = previewBytes
	}
	for _, p := range n.partitions.all() {
		if p.gone.Load() || !p.raft.IsLeader() || r.Change != nil && !concerns(r.Change, p) {
			continue
		}
		states := consumersOf(p).states(r.Name)
		if r.Change == nil {
			consumersOf(p).countLeft(states, r.Name == "", &budget)
			consumersOf(p).pace.addProgress(states, time.Now())
		}
		for i := range states {
			if r.Change != nil {
				if err := consumersOf(p).change(&states[i], r.Change, &budget); err != nil {
					return all, fmt.Errorf("stream %q partition %d: %w", p.stream().Name, p.number, err)
				}
			}
		}
		all = append(all, states...)
	}
	return all, nil
}

// consumersAndLeads is consumersHere, and says for which partitions it answers.
func (n *Node) consumersAndLeads(_ context.Context, r consumersRequest) ([]consumerState, error) {
	if r.First != 0 || r.Change != nil {
		return n.consumersHere(r)
	}
	leading := make([]*partition, 0)
	for _, p := range n.partitions.all() {
		if p.raft.IsLeader() {
			leading = append(leading, p)
		}
	}
	states, err := n.consumersHere(r)
	leads := make([]uint64, 0, len(leading))
	for _, p := range leading {
		if p.raft.IsLeader() { // otherwise states may lack its consumers
			leads = append(leads, p.group)
		}
	}
	return append(states, consumerState{Leads: leads}), err
}

// mostAged is how many consumers of a partition are described with the age of their oldest record in a list of all. Each takes a read.
const mostAged = 100

func concerns(c *admin.ConsumerChange, p *partition) bool {
	return slices.Contains(c.Streams, p.stream().ID) && (c.Partition == nil || *c.Partition == p.number)
}

// states describes the consumer with this name, or all.
func (a *attendance) states(name string) (all []consumerState) {
	p := a.part
	start, high, bounds := uint64(p.raft.LogStart()), uint64(p.raft.HighWatermark()), p.raft.Log().Bounds()
	a.mu.Lock()
	defer a.mu.Unlock()
	found := a.state.Consumers()
	if name != "" {
		found = found[:0]
		if c := a.state.Consumer(name); c != nil {
			found = append(found, c)
		}
	}
	for _, c := range found {
		s := consumerState{StreamID: p.stream().ID, id: c.ID, left: c.Left(start, high), ConsumerState: admin.ConsumerState{Name: c.Name, Config: c.Config, Partition: p.number, Floor: c.Floor, Above: c.Done(),
			Start: start, High: high}}
		_, passed := consumers.Sum(c.Left(0, start)) // nobody has come to these yet
		s.Lost = c.Lost + passed
		if records, first := uint64(bounds.End-bounds.Start), max(c.Floor, start); records > 0 && high > first {
			left := high - first - min(s.Above, high-first)
			s.Bytes = uint64(float64(bounds.Bytes) * float64(left) / float64(records))
		}
		if g := a.groups[c.Name]; g != nil {
			for _, m := range g.members {
				s.Members = append(s.Members, m.name)
			}
			if g.owner != nil {
				s.Owner = g.owner.name
			}
			if !g.stalled.IsZero() {
				s.Stalled = time.Since(g.stalled)
			}
			if g.queue != nil {
				held, waiting := g.queue.InFlight()
				s.InFlight, s.Waiting = uint64(held), uint64(waiting)
				s.Full = g.queue.Full()
			}
		}
		all = append(all, s)
	}
	return all
}

// everywhere asks all nodes, each for the partitions that it leads. The error names the nodes that did not answer; the states of the others are
// valid. answered has the groups of the partitions that are covered; it is only valid if r changes nothing.
func (a *adminConsumers) everywhere(ctx context.Context, request consumersRequest) (all []admin.ConsumerState, answered map[uint64]bool, err error) {
	n := a.n
	answered = make(map[uint64]bool)
	catalog := n.catalog.State()
	for r := range askAll[[]consumerState](ctx, n.peers, n.peers.everyone(catalog), askConsumers, request) {
		if r.Err != nil {
			err = errors.Join(err, fmt.Errorf("node %d: %w", r.Node, r.Err))
			continue
		}
		if last := len(r.Reply) - 1; last >= 0 && r.Reply[last].Leads != nil {
			for _, group := range r.Reply[last].Leads {
				answered[group] = true
			}
		} else { // an older version does not say what it leads
			for _, st := range catalog.Streams {
				for _, p := range st.Partitions {
					answered[p.Group] = answered[p.Group] || slices.Contains(p.Nodes, r.Node)
				}
			}
		}
		for _, s := range r.Reply {
			if s.Stream = catalog.Streams[s.StreamID]; s.Stream != nil {
				all = append(all, s.ConsumerState)
			}
		}
	}
	return all, answered, err
}

// answerForConsumers has the node answer what other nodes ask about consumers.
func (n *Node) answerForConsumers() {
	n.pumps = make(chan struct{}, pumpsAtOnce)
	handle(n.peers, askConsumers, n.consumersAndLeads)
	handle(n.peers, askRedrive, func(ctx context.Context, r admin.Redrive) (redriveAnswer, error) { return n.redriveHere(ctx, &r), nil })
}

// Consumers implements admin.Consumers.
func (a *adminConsumers) Consumers(ctx context.Context, name string) (found []admin.ConsumerState, silent []admin.SilentPartition) {
	ctx, cancel := context.WithTimeout(ctx, statusTime)
	defer cancel()
	found, answered, _ := a.everywhere(ctx, consumersRequest{Name: name}) // answered says more than the error
	for _, st := range a.n.catalog.State().Living() {
		for i, p := range st.Partitions {
			if !answered[p.Group] {
				silent = append(silent, admin.SilentPartition{Stream: st, Partition: uint32(i)})
			}
		}
	}
	return found, silent
}

// ChangeConsumer implements admin.Consumers.
func (a *adminConsumers) ChangeConsumer(ctx context.Context, change admin.ConsumerChange) ([]admin.ConsumerState, error) {
	if change.Reject != nil { // an older version would move the consumer
		if err := a.n.catalog.State().AllRead(cluster.FormatReject); err != nil {
			return nil, err
		}
	}
	changed, _, err := a.everywhere(ctx, consumersRequest{Name: change.Name, Change: &change})
	return changed, err
}
