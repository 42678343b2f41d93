package catalog

import (
	"fmt"
	"slices"
)

// TooOldForMoves returns the nodes whose version keeps moves from adding replicas, sorted by id.
//
// A node that is being removed does not count, because it gets no replicas. Nor does the replacement of a lost disk
// wait, because it has a new name in Raft. So an operator can always get rid of an old node that is dead.
func (s *State) TooOldForMoves() (old []uint64) {
	for _, n := range s.staying() {
		if n.Knows() < formatMoves {
			old = append(old, n.ID)
		}
	}
	return old
}

// MoveWaits returns why a move may not add its replicas at present; nil if it may, or adds none.
func (s *State) MoveWaits(m Move) error {
	if m.Target == nil {
		return nil
	}
	err := tooOldForMoves(s.TooOldForMoves())
	if err == nil {
		return nil
	}
	if _, p := s.partition(m.Group); p == nil || len(without(m.Target, p.old()...)) == 0 {
		return nil
	}
	return err
}

func tooOldForMoves(old []uint64) error {
	if len(old) == 0 {
		return nil
	}
	return &NodeError{reason: ErrUnsupported, Detail: fmt.Sprintf(
		"the version of Tidewire on %s is too old to move replicas safely: finish the upgrade first", nameNodes(old))}
}

// refuseMoves returns an error if cmd asks for moves while a node runs that is too old for them. That node would carry
// them out if it led. If the old nodes are down, the moves only wait, so that several dead nodes can be removed.
//
// The check precedes the command, because the result of a command must be the same in all versions.
func (c *Catalog) refuseMoves(cmd *command) error {
	s := c.State()
	if !s.asksForMoves(cmd) {
		return nil
	}
	old := s.TooOldForMoves()
	if cmd.Op == opRemoveNode {
		old = without(old, cmd.Member.ID)
	}
	if len(old) > 0 && c.cfg.Down != nil {
		old = without(old, c.cfg.Down()...)
	}
	return tooOldForMoves(old)
}

func (s *State) asksForMoves(cmd *command) bool {
	switch cmd.Op {
	case opRebalance:
		return cmd.On
	case opRemoveNode:
		return cmd.Member != nil && cmd.Member.Removing && s.Nodes[cmd.Member.ID].stays() && !s.unused(cmd.Member.ID)
	case opUpdate:
		st := s.Stream(cmd.Name)
		return st != nil && cmd.Update != nil && cmd.Update.Replicas != nil && *cmd.Update.Replicas != st.Replicas
	case opMoveReplicas:
		return slices.ContainsFunc(cmd.Moves, func(m Move) bool { return s.MoveWaits(m) != nil })
	}
	return false
}
