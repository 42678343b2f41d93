package placement

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
)

// Drain makes a node give up all leaderships, or lets it lead again if on is false. With check it changes nothing.
func (pl *Placer) Drain(ctx context.Context, node uint64, on, check bool) error {
	_, err := pl.Catalog.DrainNode(ctx, node, on, onlyCheck(check)...)
	return err
}

// CancelRemoval cancels the removal of a node. With check it changes nothing.
func (pl *Placer) CancelRemoval(ctx context.Context, node uint64, check bool) error {
	_, err := pl.Catalog.KeepNode(ctx, node, onlyCheck(check)...)
	return err
}

// onlyCheck returns the options that make a change of the catalog a dry run, if check is true.
func onlyCheck(check bool) []catalog.Option {
	if check {
		return []catalog.Option{catalog.CheckOnly()}
	}
	return nil
}

// Remove begins the removal of a node, and returns the moves that follow. With check it changes nothing.
func (pl *Placer) Remove(ctx context.Context, node, successor uint64, check bool) (planned []catalog.Move, err error) {
	recoveries, err := pl.mayRemove(ctx, node, successor)
	if err != nil {
		return nil, err
	}
	if check || len(recoveries) > 0 {
		// Recoveries cannot be undone, so a dry run first makes sure that the catalog would accept the removal.
		_, err = pl.Catalog.RemoveNode(ctx, node, successor, catalog.Foresee(&planned))
		if check || err != nil {
			return planned, err
		}
	}
	for _, plan := range recoveries { // before the removal begins to move replicas
		if err := pl.Catalog.BeginRecovery(ctx, plan.Partition, plan.Recovery); err != nil {
			return nil, err
		}
	}
	_, err = pl.Catalog.RemoveNode(ctx, node, successor)
	return pl.Catalog.State().Ahead(), err
}

// Rebalance begins or ends a rebalance, and returns the moves that follow. With check it changes nothing.
func (pl *Placer) Rebalance(ctx context.Context, on, check bool) (planned []catalog.Move, err error) {
	// A node that is alone does not plan, so it would never end the rebalance.
	on = on && len(pl.Catalog.State().Nodes) > 1
	if check {
		err = pl.Catalog.Rebalance(ctx, on, catalog.Foresee(&planned))
		return planned, err
	}
	err = pl.Catalog.Rebalance(ctx, on)
	return pl.Catalog.State().Ahead(), err
}

// Moves returns the partitions whose replicas are moving, and those whose leader is drained and cannot pass the
// leadership on. They are ordered by stream and partition.
//
// It also sums up the work that is left: the planned moves, and the leaderships that fromNode has to hand over. If
// fromNode is 0, those are the leaderships of all drained and leaving nodes.
func (pl *Placer) Moves(ctx context.Context, planned []catalog.Move, fromNode uint64) (current []api.Move, left api.Work) {
	state := pl.Catalog.State()
	replicas := ReplicasOf(pl.Statuses(ctx, state))
	left.Partitions = len(planned)
	targets := make(map[uint64][]uint64, len(planned))
	for _, m := range planned {
		targets[m.Group] = m.Target
	}
	for _, st := range state.Streams {
		for i := range st.Partitions {
			p := &st.Partitions[i]
			byNode := replicas[p.Group]
			if st.Deleted == 0 && len(p.Nodes) > 1 && pl.shouldHandOver(state, pl.NodeOf(byNode.Leader()), fromNode) {
				left.Leaderships++
			}
			for _, node := range targets[p.Group] {
				if byNode.copied(p, node) {
					continue
				}
				size, copied := byNode.progress(p, node)
				left.Replicas++
				left.Bytes += size - copied
			}
			if p.Target != nil {
				current = append(current, pl.describeMove(state, st, i, byNode))
			} else if leader, reason := whyMustLead(state, st, i, byNode); reason != "" && (fromNode == 0 || fromNode == leader) {
				current = append(current, api.Move{Stream: st, Partition: i, From: []uint64{leader}, WaitsFor: reason})
			}
		}
	}
	_, catalogVoters := pl.Catalog.Group().Quorum()
	if catalogVoters > 1 && pl.shouldHandOver(state, pl.NodeOf(pl.Catalog.Group().Leader()), fromNode) {
		left.Leaderships++
	}
	slices.SortFunc(current, func(a, b api.Move) int {
		return cmp.Or(cmp.Compare(a.Stream.Name, b.Stream.Name), cmp.Compare(a.Stream.ID, b.Stream.ID),
			cmp.Compare(a.Partition, b.Partition))
	})
	return current, left
}

// shouldHandOver reports whether a leader should pass its leadership on. That is fromNode, or, if that is 0, any node
// that is drained or being removed.
func (pl *Placer) shouldHandOver(state *catalog.State, leader, fromNode uint64) bool {
	if fromNode != 0 {
		return leader == fromNode
	}
	m := state.Nodes[leader]
	return m != nil && (m.Drained || m.Removing)
}

// whyMustLead says why the leader of a partition cannot pass the leadership on although it is drained. The reason is
// empty if it can, or need not, as the only replica of a partition.
func whyMustLead(
	state *catalog.State, st *catalog.Stream, number int, byNode GroupReplicas,
) (leader uint64, reason string) {
	p := &st.Partitions[number]
	if st.Deleted != 0 || len(p.Nodes) < 2 {
		return 0, ""
	}
	var drained, absent []uint64
	for _, id := range p.Nodes {
		switch n := state.Nodes[id]; {
		case n == nil: // the node has left the cluster
		case n.Server() == byNode.Leader():
			if !n.Drained {
				return 0, ""
			}
			leader = id
		case n.Drained:
			drained = append(drained, id)
		case byNode[id].Votes: // this replica can take over
			return 0, ""
		default:
			absent = append(absent, id)
		}
	}
	switch {
	case leader == 0:
		return 0, ""
	case len(absent) > 0:
		return leader, fmt.Sprintf("node %d is drained, but has to lead until node %s is up and has all records",
			leader, nodeList(absent))
	}
	return leader, fmt.Sprintf(
		"node %d is drained, but has to lead, because the other replicas are on drained nodes too: undrain one of them (%s)", leader, nodeList(drained))
}

// MustLead returns the partitions that drained nodes still have to lead, by node.
func MustLead(state *catalog.State, replicas map[uint64]GroupReplicas) map[uint64][]diagnose.MustLead {
	found := make(map[uint64][]diagnose.MustLead)
	for _, st := range state.Living() {
		for i := range st.Partitions {
			if leader, reason := whyMustLead(state, st, i, replicas[st.Partitions[i].Group]); reason != "" {
				found[leader] = append(found[leader], diagnose.MustLead{Stream: st.Name, Partition: i, Reason: reason})
			}
		}
	}
	return found
}

// describeMove describes the move of a partition, with its progress.
func (pl *Placer) describeMove(state *catalog.State, st *catalog.Stream, number int, byNode GroupReplicas) api.Move {
	p := &st.Partitions[number]
	m := api.Move{Stream: st, Partition: number, From: onlyIn(p.Nodes, p.Target)}
	for _, node := range p.Target {
		if byNode.copied(p, node) {
			continue
		}
		size, copied := byNode.progress(p, node)
		m.To = append(m.To, node)
		m.Bytes += size
		m.Copied += copied
		m.Rate += byNode[node].Rate
		if _, answers := byNode[node]; !answers && m.WaitsFor == "" && state.Nodes[node] != nil {
			m.WaitsFor = fmt.Sprintf("node %d at %s has not opened its replica yet: is it running?", node,
				state.Nodes[node].Address)
		}
	}
	if byNode.Leader() == "" {
		m.WaitsFor = "the partition has no leader: if that lasts, start the nodes that do not answer"
	}
	return m
}

// onlyIn returns the nodes of a that b lacks.
func onlyIn(a, b []uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(a), func(id uint64) bool { return slices.Contains(b, id) })
}
