package catalog

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/raft"
)

// A data format is a number for what a cluster may store, in the catalog and elsewhere. A node stops when it reads a
// command or a snapshot whose format it does not know. A state has the highest format of its commands.
//
// This version reads all formats, and serves clients only from FloorFormat on (floor.go). Code that writes something
// which the last release cannot read first checks that State.Format is NewestFormat.
const (
	FloorFormat  = 21 // of 0.3.0
	NewestFormat = 22
)

// Upgrade begins NewestFormat, after which a rollback is impossible. It checks the formats that each node has last
// announced, also in this node's own catalog, so the caller calls Confirm first. It is idempotent.
//
// Errors: those of State.Accepts; errors of package raft.
func (c *Catalog) Upgrade(ctx context.Context) error {
	if c.State().Format == NewestFormat {
		return nil
	}
	if err := c.State().Accepts(NewestFormat); err != nil {
		return err
	}
	_, err := c.propose(ctx, command{Op: opUpgrade, Format: NewestFormat})
	return err
}

// Accepts returns nil if every node reads the format, and none holds it back. Otherwise its *NodeError, with
// ErrUnsupported, names the node to upgrade or the setting to remove.
func (s *State) Accepts(format int) error {
	if format <= s.Format {
		return nil
	}
	if s.maxFormat != 0 && s.maxFormat < format { // a node that runs alone is not among the members below
		return heldBack(s.maxFormat, "this node")
	}
	for _, n := range s.members() {
		switch {
		case n.Knows() < format:
			return n.tooOld(format)
		case n.Formats < format:
			return heldBack(n.Formats, fmt.Sprint("node ", n.ID))
		}
	}
	return nil
}

func (n *Node) tooOld(format int) error {
	detail := fmt.Sprintf("the version that it last ran is too old for data format %d: upgrade that node", format)
	if n.Address != "" {
		detail += " (" + n.Address + ")"
	}
	return &NodeError{Node: n.ID, Incarnation: n.Incarnation, Detail: detail, reason: ErrUnsupported}
}

func heldBack(limit int, node string) error {
	return &NodeError{
		reason: ErrUnsupported,
		Detail: fmt.Sprintf("the setting cluster.max-format of %s holds the cluster at "+
			"data format %d for a rollback: remove the setting from all nodes and restart them", node, limit),
	}
}

// refuseFormat returns an error if the cluster may not store cmd. Only the leader calls it, because the result of a
// command must be the same in all versions.
func (s *State) refuseFormat(cmd *command) error {
	switch {
	case cmd.Op == opAnnounce && cmd.Member != nil && cmd.Member.Knows() < s.Format:
		return fmt.Errorf(
			"%w: the cluster uses data format %d, which the version of Tidewire on node %d.%d does not read: "+
				"start that node with the version of the others",
			raft.ErrRefused, s.Format, cmd.Member.ID, cmd.Member.Incarnation)
	case cmd.Format <= s.Format || cmd.Format < FloorFormat:
		return nil
	case cmd.Op != opUpgrade:
		return fmt.Errorf("%w: the cluster has not begun data format %d", raft.ErrRefused, cmd.Format)
	case cmd.Format == FloorFormat: // see BeginFloor
		return nil
	}
	if err := s.Accepts(cmd.Format); err != nil {
		return fmt.Errorf("%w: %w", raft.ErrRefused, err)
	}
	return nil
}
