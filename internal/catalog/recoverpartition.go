package catalog

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/raft"
)

// A partition that cannot elect a leader continues from one replica, the survivor. That takes three commands, so that
// each step can be repeated after a crash:
//
//  1. BeginRecovery names the survivor. No replica answers Raft's requests any more, and the survivor closes its own.
//  2. MeasureRecovery stores where the survivor's log ends, and chooses the offset of the next record. The survivor then
//     makes itself the only voter, and skips the offsets between.
//  3. EndRecovery starts the next generation, on the survivor alone. The other nodes remove their replicas as after a
//     move, and Plan adds new ones.

// Recovery is a recovery of a partition that has not ended.
type Recovery struct {
	Node   uint64        `json:"node"` // the survivor
	Server raft.ServerID `json:"server"`
	Cause  LossCause     `json:"cause,omitempty"` // empty if the survivor has all acknowledged records

	Used   uint64 `json:"used,omitempty"`   // offsets below it are known to have been used
	End    uint64 `json:"end,omitempty"`    // of the survivor's log; valid if Resume is set
	Resume uint64 `json:"resume,omitempty"` // offset of the next record; 0 before step 2, and without a Cause
}

const recoveryStep = offsets.RecoveryStep

// missedRecoveries is how many recoveries of a partition the survivor of a cluster may have missed.
const missedRecoveries = 9

// ResumeOffset returns the offset of the first record after a recovery that may lose records. used is the highest end
// that a replica is known to have had.
func (p *Partition) ResumeOffset(used uint64, cause LossCause) uint64 {
	for _, l := range p.Losses {
		used = max(used, l.End)
	}
	// The survivor's catalog may lack recoveries of this partition, each of which has skipped offsets.
	if cause == LostInClusterRecovery {
		used += missedRecoveries * recoveryStep
	}
	// Round up to a multiple of recoveryStep that is more than half a step above used.
	return (used + recoveryStep + recoveryStep/2) / recoveryStep * recoveryStep
}

// BeginRecovery begins a recovery, or replaces one that has not ended. seen is the partition as the caller has judged
// it.
//
// Errors: ErrChanged if the partition or the survivor has changed since; those of NoteCorruption.
func (c *Catalog) BeginRecovery(ctx context.Context, seen *Partition, r Recovery) error {
	_, err := c.propose(ctx, command{
		Op:         opBeginRecovery,
		Group:      seen.Group,
		Generation: seen.Generation,
		Target:     seen.Nodes,
		Since:      seen.Since,
		Recovery:   &r,
	})
	return err
}

// MeasureRecovery stores where the survivor's log ends, unless that is stored. It returns the errors of BeginRecovery.
func (c *Catalog) MeasureRecovery(ctx context.Context, seen *Partition, end uint64) error {
	_, err := c.propose(ctx, command{
		Op:         opMeasureRecovery,
		Group:      seen.Group,
		Generation: seen.Generation,
		Recovery:   seen.Recovery,
		Count:      end,
	})
	return err
}

// EndRecovery records that the survivor has changed its log. It returns the errors of BeginRecovery.
func (c *Catalog) EndRecovery(ctx context.Context, seen *Partition) error {
	_, err := c.propose(ctx, command{
		Op:         opEndRecovery,
		Group:      seen.Group,
		Generation: seen.Generation,
		Recovery:   seen.Recovery,
	})
	return err
}

// editRecovery changes the partition of cmd.Group with edit. It fails with ErrChanged if the generation or the survivor
// in cmd is outdated, or if edit returns false.
func (s *State) editRecovery(cmd *command, edit func(*Stream, *Partition, Recovery) bool) (*State, error) {
	return s.editPartition(cmd.Group, func(st *Stream, p *Partition) error {
		r := cmd.Recovery
		current := r != nil && p.Generation == cmd.Generation && slices.Contains(p.Nodes, r.Node) &&
			s.Nodes[r.Node] != nil && s.Nodes[r.Node].Server() == r.Server
		if !current || !edit(st, p, *r) {
			return &StreamError{
				Stream: st.Name,
				Detail: "the replicas of the partition have changed meanwhile: try again",
				reason: ErrChanged,
			}
		}
		return nil
	})
}

func beginRecovery(s *State, cmd *command) (*State, error) {
	return s.editRecovery(cmd, func(st *Stream, p *Partition, r Recovery) bool {
		if p.Since != cmd.Since || !slices.Equal(p.Nodes, cmd.Target) {
			return false
		}
		// The survivor of an earlier attempt may already have changed its log. If it is the same server, that attempt
		// continues. If it is another node, that node must leave, so that it never opens the log again.
		switch old := p.Recovery; {
		case old != nil && old.Server == r.Server:
			return true
		case old != nil && old.Node != r.Node:
			p.Nodes = without(p.Nodes, old.Node)
			p.Leaving = append(slices.Clip(p.Leaving), old.Node)
		}
		p.beginRecovery(st, r)
		return true
	})
}

func (p *Partition) beginRecovery(st *Stream, r Recovery) {
	if st.Restoring { // the source has the records, and decides their offsets
		r.Cause = ""
	}
	p.Recovery = &r
}

func measureRecovery(s *State, cmd *command) (*State, error) {
	return s.editRecovery(cmd, func(_ *Stream, p *Partition, r Recovery) bool {
		if p.Recovery == nil || *p.Recovery != r {
			return false
		}
		// Only the first measurement counts. After it, the survivor may have skipped offsets, so a repetition would
		// report a later end. A recovery without a Cause loses nothing, and skips no offsets.
		if r.Cause != "" && r.Resume == 0 {
			r.End = cmd.Count
			r.Resume = p.ResumeOffset(max(cmd.Count, r.Used), r.Cause)
			p.Recovery = &r
		}
		return true
	})
}

func endRecovery(s *State, cmd *command) (*State, error) {
	return s.editRecovery(cmd, func(_ *Stream, p *Partition, r Recovery) bool {
		unmeasured := r.Cause != "" && r.Resume == 0
		if p.Recovery == nil || *p.Recovery != r || unmeasured {
			return false
		}
		next := Partition{
			Group:      p.Group,
			Servers:    p.Servers,
			Moved:      true,
			Generation: p.Generation + 1,
			Leaving:    slices.Clone(p.Leaving),
			Losses:     p.Losses,
		}
		for _, id := range p.Nodes {
			switch {
			case id == r.Node, s.GivenUp(id): // a node that was given up stays listed: its replacement starts empty
				next.Nodes = append(next.Nodes, id)
			case s.Nodes[id] != nil:
				next.Leaving = append(next.Leaving, id)
			}
		}
		if r.Cause != "" {
			next.addSkipped(Loss{Start: r.End, End: r.Resume, Cause: r.Cause, At: cmd.Now})
		}
		*p = next
		return true
	})
}
