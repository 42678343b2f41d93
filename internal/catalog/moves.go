package catalog

import (
	"context"
	"fmt"
	"slices"
)

// Replicas move in three steps, each a command:
//
//  1. MoveReplicas sets Target. The new nodes start their replicas.
//  2. The partition's leader brings its Raft group to Target, however long that takes and whoever leads. Then it calls Moved.
//  3. The nodes in Leaving remove their data. Then each calls ReplicaRemoved.

// Move says where the replicas of a partition shall be.
type Move struct {
	Group  uint64   `json:"group"`
	Target []uint64 `json:"target"` // the preferred leader first
}

// MoveReplicas begins to move replicas. It leaves out each move that does not fit the catalog any more: Plan will find
// another one. If a move has the same nodes in another order, only the preferred leader changes, and that at once.
func (c *Catalog) MoveReplicas(ctx context.Context, moves []Move) error {
	_, err := c.propose(ctx, command{Op: opMoveReplicas, Moves: moves})
	return err
}

// Moved records that exactly the nodes of target are now the members of a partition's Raft group, and vote. The other
// nodes of the partition may then remove their data.
//
// Errors: ErrChanged if the replicas shall be elsewhere by now; ErrUnknownStream; errors of package raft.
func (c *Catalog) Moved(ctx context.Context, group uint64, target []uint64) error {
	_, p := c.State().partition(group)
	if p == nil {
		return unknownGroup(group)
	}
	_, err := c.propose(ctx, command{Op: opMoved, Group: group, Target: target, Since: p.Since})
	return err
}

// ReplicaRemoved records that this node has removed its data of a partition that it was leaving.
func (c *Catalog) ReplicaRemoved(ctx context.Context, group uint64) error {
	_, err := c.propose(ctx, command{Op: opReplicaRemoved, Group: group, Node: c.cfg.Node})
	return err
}

// partition returns the partition of a Raft group, and its stream. It returns nil if the stream was purged.
func (s *State) partition(group uint64) (*Stream, *Partition) {
	for _, st := range s.Streams {
		for i := range st.Partitions {
			if st.Partitions[i].Group == group {
				return st, &st.Partitions[i]
			}
		}
	}
	return nil, nil
}

func unknownGroup(group uint64) error {
	return UnknownStream(fmt.Sprintf("with group %d", group), "does not exist: it may have been purged")
}

// editPartitions returns a copy of the state with the partitions that edit has changed, or s if it has changed none.
// edit gets a copy of each partition, and reports whether it has changed that copy. It must not change the slices in
// it.
func (s *State) editPartitions(edit func(*Stream, *Partition) bool) *State {
	var changed []*Stream
	for _, st := range s.Streams {
		var next *Stream
		for i, p := range st.Partitions {
			if !edit(st, &p) {
				continue
			}
			if next == nil {
				c := *st
				next = &c
				c.Partitions = slices.Clone(st.Partitions)
				changed = append(changed, next)
			}
			next.Partitions[i] = p
		}
	}
	if changed == nil {
		return s
	}
	return s.with(nil, changed...)
}

func moveReplicas(s *State, cmd *command) (*State, error) {
	targets := make(map[uint64][]uint64, len(cmd.Moves))
	for _, m := range cmd.Moves {
		targets[m.Group] = m.Target
	}
	return s.editPartitions(func(st *Stream, p *Partition) bool {
		target := targets[p.Group]
		if !s.mayMove(st, p, target) {
			return false
		}
		sameNodes := len(target) == len(p.Nodes) && len(without(target, p.Nodes...)) == 0
		if p.Target == nil && sameNodes { // only the preferred leader changes
			p.Nodes = target
		} else {
			s.beginMove(p, target)
			p.ByAutopilot = false
		}
		return true
	}), nil
}

// beginMove gives a partition a target, for editPartitions.
func (s *State) beginMove(p *Partition, target []uint64) {
	added := without(target, p.Nodes...)
	p.Nodes = slices.Concat(p.Nodes, added)
	p.Joining = slices.Concat(p.Joining, added)
	p.Target = target
	p.Since = s.MapVersion + 1
}

// cancelMove makes the replicas of a partition stay where they were. Call it within editPartitions. Cancelling is a
// move too, because the new nodes have to leave the group. It reports whether there was a move to cancel.
func (s *State) cancelMove(p *Partition) bool {
	if p.Target == nil || slices.Equal(p.Target, p.nodesBeforeMove()) {
		return false
	}
	s.beginMove(p, p.nodesBeforeMove())
	if p.ByAutopilot {
		p.Piloted = 0 // it has not moved, so it may move elsewhere at once
	}
	return true
}

// mayMove reports whether the replicas of p may move to target. Until they have arrived, they get another target only
// if one of the nodes leaves the cluster, or if the stream asks for another number of replicas.
func (s *State) mayMove(st *Stream, p *Partition, target []uint64) bool {
	mayRetarget := p.Target == nil || !s.fits(st, p.Target)
	return mayRetarget && s.isValidTarget(st, p, target)
}

// isValidTarget reports whether target is a new and possible place for the replicas of p.
func (s *State) isValidTarget(st *Stream, p *Partition, target []uint64) bool {
	if st.Deleted != 0 || p.Recovery != nil || !s.fits(st, target) || slices.Equal(target, p.Wanted()) {
		return false
	}
	// Only the nodes that get a new replica must accept it. A node in Leaving must first remove its old data.
	refuses := func(id uint64) bool { return !s.Nodes[id].acceptsReplicas() || slices.Contains(p.Leaving, id) }
	return !slices.ContainsFunc(without(target, p.Nodes...), refuses)
}

// fits reports whether the replicas of a stream's partition may stay on these nodes.
func (s *State) fits(st *Stream, nodes []uint64) bool {
	if len(nodes) != int(st.Replicas) {
		return false
	}
	for i, id := range nodes {
		if !s.Nodes[id].stays() || slices.Contains(nodes[:i], id) {
			return false
		}
	}
	return true
}

// moved applies the command of Catalog.Moved: the target becomes the partition's nodes, and the other nodes must leave.
func moved(s *State, cmd *command) (*State, error) {
	switch st, p := s.partition(cmd.Group); {
	case p == nil:
		return nil, unknownGroup(cmd.Group)
	case p.Target == nil && slices.Equal(p.Nodes, cmd.Target): // repeated
		return s, nil
	case p.Recovery != nil || p.Since != cmd.Since || !slices.Equal(p.Target, cmd.Target):
		// The report is about an earlier move, or a recovery has begun since. Accepting it would make nodes remove
		// replicas that the group may need.
		return nil, &StreamError{
			Stream: st.Name,
			Detail: fmt.Sprintf("the replicas of group %d shall be on nodes %v by now, not %v",
				p.Group, p.Wanted(), cmd.Target),
			reason: ErrChanged,
		}
	}
	return s.editPartitions(func(_ *Stream, p *Partition) bool {
		if p.Group != cmd.Group {
			return false
		}
		for _, id := range without(p.Nodes, p.Target...) {
			if s.Nodes[id] != nil { // not forgotten meanwhile
				p.Leaving = append(slices.Clip(p.Leaving), id)
			}
		}
		p.Nodes = p.Target
		p.Target = nil
		p.Since = 0
		p.Joining = nil
		p.Moved = true
		p.ByAutopilot = false
		return true
	}), nil
}

func replicaRemoved(s *State, cmd *command) (*State, error) {
	return s.editPartitions(func(_ *Stream, p *Partition) bool {
		if p.Group != cmd.Group || !slices.Contains(p.Leaving, cmd.Node) {
			return false
		}
		p.Leaving = without(p.Leaving, cmd.Node)
		return true
	}), nil
}

// without returns the nodes that are not in gone, or nil if none is left.
func without(nodes []uint64, gone ...uint64) (left []uint64) {
	for _, id := range nodes {
		if !slices.Contains(gone, id) {
			left = append(left, id)
		}
	}
	return left
}
