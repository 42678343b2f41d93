package catalog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/diagnose/health"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// This file has an operator's commands that take work away from a node: drain, remove and rebalance. Each has a method
// of Catalog, which proposes it, and a function that applies it to the State. The commands only record the intent, and
// Plan finds the moves. A removal has two steps: RemoveNode marks the node, and ForgetNode deletes it from the catalog
// when its replicas have moved.

// DrainNode makes a node lead nothing, for example before maintenance. The node keeps its replicas, and gets no new
// ones. With on false, the node leads and gets replicas again.
//
// Errors: *NodeError with ErrUnknownNode or ErrNodeRemoved, or with ErrUnsafe if no node would be left to lead;
// *StreamError with ErrUnsafe, which names a stream that no other node could lead; errors of package raft.
func (c *Catalog) DrainNode(ctx context.Context, id uint64, on bool, options ...Option) (*Node, error) {
	if on {
		if err := c.Confirm(ctx); err != nil {
			return nil, err
		}
		if err := c.State().mayDrain(id, c.group.Members()); err != nil {
			return nil, err
		}
	}
	r, err := c.propose(ctx, command{Op: opDrainNode, Member: &Node{ID: id, Drained: on}}, options...)
	return r.node, err
}

// RemoveNode begins to remove a node: its replicas move to other nodes, and then it leaves the cluster. If successor is
// not 0, that node takes the replicas, except those of partitions that it already holds.
//
// Errors: those of DrainNode, with ErrUnsafe if the other nodes could not take the replicas; *StreamError with
// ErrUnsafe, which names the stream that stands in the way.
func (c *Catalog) RemoveNode(ctx context.Context, id, successor uint64, options ...Option) (*Node, error) {
	r, err := c.propose(ctx, command{
		Op:     opRemoveNode,
		Member: &Node{ID: id, Removing: true, Successor: successor},
	}, options...)
	return r.node, err
}

// KeepNode calls off the removal of a node. Replicas that are already moving still leave it. It returns the errors of
// DrainNode.
func (c *Catalog) KeepNode(ctx context.Context, id uint64, options ...Option) (*Node, error) {
	r, err := c.propose(ctx, command{Op: opRemoveNode, Member: &Node{ID: id}}, options...)
	return r.node, err
}

// ForgetNode ends the removal of a node that Plan has named. The cluster refuses the node from then on. It also revokes
// the node's certificate, unless State.KeepsCertificate gives a reason.
//
// Errors: *NodeError with ErrUnsafe if the node is still needed; errors of package raft.
func (c *Catalog) ForgetNode(ctx context.Context, id uint64) error {
	cmd := command{Op: opForgetNode, Member: &Node{ID: id}}
	if s := c.State(); s.KeepsCertificate(id) == "" {
		cmd.Revoke = &Revocation{Key: s.Nodes[id].Key, Role: creds.Node, Node: id}
	}
	_, err := c.propose(ctx, cmd)
	return err
}

// Rebalance begins to spread replicas and leaders evenly over the nodes, or ends that. Plan says when they are even.
func (c *Catalog) Rebalance(ctx context.Context, on bool, options ...Option) error {
	_, err := c.propose(ctx, command{Op: opRebalance, On: on}, options...)
	return err
}

// member returns the node with an ID, or an error that tells the operator why there is none.
func (s *State) member(id uint64) (*Node, error) {
	n := s.Nodes[id]
	switch {
	case n != nil:
		return n, nil
	case len(s.Nodes) == 0:
		return nil, &NodeError{
			Detail: "the cluster has one node, and no other could take over: let another one join first",
			reason: ErrUnsafe,
		}
	case id != 0 && id <= s.LastNode:
		return nil, &NodeError{Detail: fmt.Sprintf("node %d has already left the cluster", id), reason: ErrNodeRemoved}
	}
	return nil, &NodeError{Detail: fmt.Sprintf("this cluster has no node %d", id), reason: ErrUnknownNode}
}

func drainNode(s *State, cmd *command) (*State, *Node, error) {
	old, err := s.member(cmd.Member.ID)
	if err != nil {
		return s, old, err
	}
	node := *old
	node.Drained = cmd.Member.Drained
	if !node.Drained {
		node.Probation = health.Probation{}
	}
	if node == *old {
		return s, old, nil
	}
	next := s.withNode(&node)
	if node.Drained && !slices.ContainsFunc(next.members(), (*Node).acceptsReplicas) {
		return nil, nil, &NodeError{
			Detail: fmt.Sprintf(
				"no other node could lead while node %d is drained: first undrain another one, or add a node", node.ID),
			reason: ErrUnsafe,
		}
	}
	return next, &node, nil
}

// mayDrain returns an error if no other node could take over what a node leads, because all candidates are drained.
// voters are the members of the catalog's Raft group.
//
// The proposer checks this, and not the command itself: nodes of earlier builds apply the command without the check,
// and all nodes must reach the same state.
func (s *State) mayDrain(id uint64, voters []raft.Member) error {
	if n := s.Nodes[id]; n == nil || n.Drained {
		return nil // drainNode decides
	}
	if !slices.ContainsFunc(s.members(), func(n *Node) bool { return n.ID != id && n.acceptsReplicas() }) {
		return nil // drainNode refuses that
	}
	// drainedOthers returns the nodes other than id, if id is among nodes and all the others are drained. A result that
	// is not empty means that id is the last node that may lead this group.
	drainedOthers := func(nodes []uint64) []uint64 {
		if !slices.Contains(nodes, id) {
			return nil
		}
		rest := slices.Sorted(slices.Values(without(nodes, id)))
		notDrained := func(other uint64) bool { return s.Nodes[other] == nil || !s.Nodes[other].Drained }
		if slices.ContainsFunc(rest, notDrained) {
			return nil
		}
		return rest
	}
	for _, st := range s.living {
		for i := range st.Partitions {
			drained := drainedOthers(st.Partitions[i].Wanted())
			if len(drained) == 0 {
				continue // this includes an only replica: nobody could ever take over from it
			}
			todo := "undrain one of them first"
			if more := int(st.Replicas) + 1; more <= min(len(s.staying()), wire.MaxReplicas) {
				todo += fmt.Sprintf(", or add a replica on another node with `tidewire stream edit %s --replicas %d`",
					st.Name, more)
			}
			return &StreamError{
				Stream: st.Name,
				Detail: fmt.Sprintf(
					"nobody could lead partition %d while node %d is drained, "+
						"because its other replicas are on drained nodes (%s): %s",
					i, id, nodeNumbers(drained), todo),
				reason: ErrUnsafe,
			}
		}
	}
	var votingNodes []uint64
	for _, m := range voters {
		for _, n := range s.Nodes {
			if m.Voter && n.Server() == m.Server {
				votingNodes = append(votingNodes, n.ID)
			}
		}
	}
	if drained := drainedOthers(votingNodes); len(drained) > 0 {
		return &NodeError{
			Detail: fmt.Sprintf(
				"nobody could lead the catalog of streams while node %d is drained, "+
					"because the other nodes that vote on it are drained (%s): undrain one of them first",
				id, nodeNumbers(drained)),
			reason: ErrUnsafe,
		}
	}
	return nil
}

// nodeNumbers lists nodes, such as "1, 2".
func nodeNumbers(nodes []uint64) string {
	var names []string
	for _, id := range nodes {
		names = append(names, strconv.FormatUint(id, 10))
	}
	return strings.Join(names, ", ")
}

// removeNode begins the removal of a node, or calls it off.
func removeNode(s *State, cmd *command) (*State, *Node, error) {
	old, err := s.member(cmd.Member.ID)
	if err != nil {
		return nil, nil, err
	}
	node := *old
	node.Removing = cmd.Member.Removing
	node.Successor = cmd.Member.Successor
	if node == *old {
		return s, old, nil
	}
	next := s.withNode(&node)
	if node.Removing {
		if err := next.mayLeave(&node); err != nil {
			return nil, nil, err
		}
	}
	return next, &node, nil
}

// mayLeave returns an error if a node cannot be removed. The state already has it as Removing.
func (s *State) mayLeave(n *Node) error {
	refuse := func(format string, args ...any) error {
		return &NodeError{Detail: fmt.Sprintf(format, args...), reason: ErrUnsafe}
	}
	if n.Successor != 0 {
		switch to, err := s.member(n.Successor); {
		case err != nil:
			return err
		case !to.acceptsReplicas():
			return refuse(
				"node %d cannot take the replicas of node %d: "+
					"choose another node that has started, is not drained and is not being removed",
				to.ID, n.ID)
		}
	}
	staying := s.staying()
	if len(staying) == 0 {
		return refuse("node %d is the last node, and the cluster needs one: add another one first", n.ID)
	}
	openNodes := 0 // nodes that take new replicas
	for _, m := range staying {
		if m.acceptsReplicas() {
			openNodes++
		}
	}
	for _, st := range s.living {
		if int(st.Replicas) > len(staying) {
			return &StreamError{
				Stream: st.Name,
				Limit:  uint64(len(staying)),
				Detail: fmt.Sprintf(
					"has %d replicas, and only %s would be left: "+
						"first add a node, or run `tidewire stream edit %s --replicas %d`",
					st.Replicas, countNodes(len(staying)), st.Name, len(staying)),
				reason: ErrUnsafe,
			}
		}
		for i := range st.Partitions {
			places := openNodes // a drained node counts too, if it already has a replica of the partition
			for _, id := range st.Partitions[i].Wanted() {
				if m := s.Nodes[id]; m.stays() && !m.acceptsReplicas() {
					places++
				}
			}
			if int(st.Replicas) > places {
				return &StreamError{
					Stream: st.Name,
					Limit:  uint64(places),
					Detail: "has a replica that only a drained node could take: first undrain that node, or add one",
					reason: ErrUnsafe,
				}
			}
		}
	}
	if st := s.deletedOn(n.ID); st != nil {
		return &StreamError{
			Stream: st.Name,
			Detail: fmt.Sprintf(
				"is deleted (#%d), and could not be undeleted without node %d: first purge the stream, or undelete it",
				st.ID, n.ID),
			reason: ErrUnsafe,
		}
	}
	return nil
}

// deletedOn returns a deleted stream that could not be undeleted if the node left, or nil. The replicas of deleted
// streams cannot move, because their Raft groups do not run. So a majority of them has to stay.
func (s *State) deletedOn(node uint64) *Stream {
	for _, id := range slices.Sorted(maps.Keys(s.Streams)) {
		st := s.Streams[id]
		if st.Deleted == 0 {
			continue
		}
		for _, p := range st.Partitions {
			if !slices.Contains(p.Nodes, node) {
				continue
			}
			stay := 0
			for _, id := range p.Nodes {
				if s.Nodes[id].stays() {
					stay++
				}
			}
			if p.Target != nil || stay <= len(p.Nodes)/2 { // during a move, nobody knows here which nodes vote
				return st
			}
		}
	}
	return nil
}

// unused reports whether a node may leave the cluster: no living stream needs it, and every deleted one can do without
// it.
func (s *State) unused(node uint64) bool {
	for _, st := range s.living {
		for i := range st.Partitions {
			if slices.Contains(st.Partitions[i].Nodes, node) {
				return false
			}
		}
	}
	return s.deletedOn(node) == nil
}

// forgetNode removes a node from the state. Its data need not be removed first, because the node can never use them
// again.
func forgetNode(s *State, cmd *command) (*State, *Node, error) {
	id := cmd.Member.ID
	n := s.Nodes[id]
	switch {
	case n == nil: // repeated
		return s, nil, nil
	case !n.Removing:
		return nil, nil, &NodeError{Detail: fmt.Sprintf("node %d is not being removed", id), reason: ErrUnsafe}
	case !s.unused(id):
		return nil, nil, &NodeError{
			Detail: fmt.Sprintf("node %d still has replicas that the cluster needs", id),
			reason: ErrUnsafe,
		}
	}
	// The cluster refuses the node from now on, so the node can never report that it has removed its data. Stop waiting
	// for those reports, both for moved replicas and for purged streams.
	next := s.editPartitions(func(_ *Stream, p *Partition) bool {
		if !slices.Contains(p.Leaving, id) {
			return false
		}
		p.Leaving = without(p.Leaving, id)
		return true
	})
	for stream := range s.Purged {
		next = next.dataRemoved(stream, id)
	}
	if cmd.Revoke != nil {
		next, _ = changeAccess(next, cmd) // no client asks and no limit applies, so it cannot fail
	}
	left := *next
	left.Nodes = maps.Clone(s.Nodes)
	delete(left.Nodes, id)
	return &left, n, nil
}

func rebalance(s *State, cmd *command) (*State, error) {
	if s.Rebalance == cmd.On {
		return s, nil
	}
	next := *s
	next.Rebalance = cmd.On
	return &next, nil
}
