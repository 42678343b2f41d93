package catalog

import (
	"context"

	"github.com/tidewire/tidewire/internal/diagnose/health"
)

// SetProbation replaces the probation of a node. It does nothing if that node was replaced, or its probation has
// changed, since the caller has seen it.
//
// Errors: errors of package raft.
func (c *Catalog) SetProbation(ctx context.Context, seen *Node, p health.Probation) error {
	was := &Node{ID: seen.ID, Incarnation: seen.Incarnation, Probation: seen.Probation}
	_, err := c.propose(ctx, command{Op: opProbation, Member: was, Probation: p})
	return err
}

func setProbation(s *State, cmd *command) (*State, *Node, error) {
	old := s.Nodes[cmd.Member.ID]
	if old == nil || old.Incarnation != cmd.Member.Incarnation || old.Probation != cmd.Member.Probation {
		return s, old, nil
	}
	node := *old
	node.Probation = cmd.Probation
	return s.withNode(&node), &node, nil
}
