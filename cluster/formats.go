package cluster

import (
	"context"
	"fmt"

	"github.com/tidewire/tidewire/raft"
)

// The formats since which nodes read certain data outside the catalog. A node must ask State.AllRead before it writes such data.
const (
	FormatConsumers = 6 // consumers and queues in partitions
	FormatIDs       = 6 // ids of records
	FormatGateways  = 6 // clients of one node's gateway that connect to another node
	FormatErasures  = 7 // erasures of single records
	FormatNATS      = 8 // requests of NATS clients that another node passes on
	FormatRedrive   = 7 // requests that publish dead letters again
	FormatRestore   = 8 // streams that are being restored, and their records

	FormatLosses      = 9 // what consumers have lost to retention
	FormatHolders     = 9 // every leader notes which member has a partition
	FormatLetterParts = 9 // dead letters in two parts
	FormatReject      = 9 // requests that make a record of a queue a dead letter

	FormatMirror        = 10 // streams that follow another one
	FormatSeal          = 10 // sealed streams, and streams that have lost subjects
	FormatRemovals      = 10 // records that are removed by their offsets
	FormatConsumerNotes = 10 // what a door notes with a consumer
	FormatIDWindow      = 10 // partitions that remember ids for longer than usual

	FormatTeams = 11 // quotas, revoked certificates, and rules for a subject with all below it

	FormatAutopilot = 12 // the autopilot, moves that are given up, and new partitions that are spread over zones

	FormatDelays = 13 // queues obey the delays of records; Stream.IDWindow

	FormatCommits = 14 // offsets that clients commit without being members

	FormatAges = 15 // age marks in partitions whose time is ahead of the clock

	FormatBackups = 16 // consumers in backups, and erasures of which later backups learn

	FormatRecovery = 16 // recovered partitions and known losses

	FormatWAL = 17 // the write-ahead log of a node that runs or has crashed
)

// AllRead returns nil if every node reads the given format. Otherwise its *NodeError, with ErrUnsupported, names a node to upgrade, or
// the setting that holds the format back. It is cheap once the cluster uses the format (Catalog.Use).
func (s *State) AllRead(format int) error {
	if s.Uses(format) {
		return nil
	}
	return s.readable(format)
}

// Reads returns an error, as AllRead does, if the node at this address does not read the format.
func (s *State) Reads(address string, format int) error {
	if n := s.nodeAt(address); n != nil && n.announced() && n.Knows() < format {
		return n.tooOld()
	}
	return nil
}

// Uses reports whether the cluster uses the format already. Nodes that cannot read it can then neither join nor return.
func (s *State) Uses(format int) bool { return format <= s.Format }

// readable returns an error if some node does not read the given format, or holds it back.
func (s *State) readable(format int) error {
	if s.maxFormat != 0 && s.maxFormat < format && !s.Uses(format) { // a lone node is no member
		return heldBack(format, s.maxFormat, "this node")
	}
	for _, n := range s.members() {
		switch {
		case n.Knows() < format:
			return n.tooOld()
		case n.Formats < format && !s.Uses(format):
			return heldBack(format, n.Formats, fmt.Sprint("node ", n.ID))
		}
	}
	return nil
}

func (n *Node) tooOld() error {
	at := ""
	if n.Address != "" {
		at = " (" + n.Address + ")"
	}
	return &NodeError{n.ID, n.Incarnation, "its version of Tidewire is too old for this: upgrade that node first" + at, ErrUnsupported}
}

// Use makes the catalog keep out all nodes that cannot read the given format, because the cluster begins to use it.
//
// Errors: *NodeError with ErrUnsupported if some node cannot read it; errors of package raft.
func (c *Catalog) Use(ctx context.Context, format int) error {
	if c.State().Uses(format) {
		return nil
	}
	// A lease of no ids changes nothing but the format of the state. Every version knows leases.
	_, err := c.propose(ctx, command{Op: opLease, uses: format})
	return err
}

// refuseOlder returns an error if cmd announces a node that cannot read what the cluster uses. Only the leader calls it: the result of a
// command must be the same in all versions.
func (s *State) refuseOlder(cmd *command) error {
	if cmd.Op == opAnnounce && cmd.Member != nil && cmd.Member.Knows() < s.Format {
		return fmt.Errorf("%w: the cluster uses functions that the version of Tidewire on node %d.%d does not know: start that node with the version of the others",
			raft.ErrRefused, cmd.Member.ID, cmd.Member.Incarnation)
	}
	return nil
}
