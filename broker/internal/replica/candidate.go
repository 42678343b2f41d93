package replica

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// Candidate describes a replica from which a partition could be recovered after it has lost its majority. The node that
// plans the recovery collects one from each replica, and chooses the survivor.
type Candidate struct {
	Server raft.ServerID `json:"server"`
	// Closed says that the replica has a log but has not opened it, so the fields below are unknown.
	Closed    bool            `json:"closed,omitempty"`
	Led       bool            `json:"led,omitempty"`       // the replica leads, or follows a leader
	Doubt     bool            `json:"doubt,omitempty"`     // the replica may have lost entries; see raft.Group.Doubt
	Undecided bool            `json:"undecided,omitempty"` // it cannot tell what its corrupt entries were
	Unheard   []raft.ServerID `json:"unheard,omitempty"`   // these must answer before it can help to elect a leader
	Voters    []raft.ServerID `json:"voters,omitempty"`
	Learners  []raft.ServerID `json:"learners,omitempty"`
	Damaged   int             `json:"damaged,omitempty"`  // known corrupt ranges
	Verified  uint64          `json:"verified,omitempty"` // identifies the last verification; see MayDiscard

	// Where its log ends.
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
	End   uint64 `json:"end"`
	Time  int64  `json:"time,omitempty"` // of the last applied record, Unix ms
}

// Complete reports whether the replica is sure to have every acknowledged entry. That holds if it is one of two voters,
// because nothing can be committed without it. It does not hold during a move: the other voter may have removed this
// replica without its knowledge.
func (c *Candidate) Complete(at *catalog.Partition) bool {
	// A learner that replaces the other voter cannot have formed a majority with it.
	onThirdNode := func(learner raft.ServerID) bool {
		return !slices.ContainsFunc(c.Voters, func(v raft.ServerID) bool {
			return env.NumberIn(v) == env.NumberIn(learner)
		})
	}
	twoStableReplicas := len(at.Nodes) == 2 && at.Target == nil && at.Recovery == nil
	oneOfTwoVoters := len(c.Voters) == 2 && c.Votes()
	return twoStableReplicas && oneOfTwoVoters && !c.Doubt && !slices.ContainsFunc(c.Learners, onThirdNode)
}

// Votes reports whether the replica is a voter, as far as it knows.
func (c *Candidate) Votes() bool { return slices.Contains(c.Voters, c.Server) }

// candidate describes this replica to a node that plans a recovery.
func (p *Partition) candidate() Candidate {
	rs := p.replicas
	g := p.Raft.Group()
	b := p.Raft.Log().Bounds()
	c := Candidate{
		Server:   rs.Self,
		Led:      slices.Contains(rs.peers.ConnectedServers(), g.Leader()),
		Term:     uint64(b.LastTerm),
		Index:    uint64(b.Last),
		End:      uint64(b.End),
		Time:     p.Raft.LastTime(),
		Verified: p.verified.ended.Load(),
		Damaged:  len(p.Damage.RangesFrom(p.Raft.LocalStart())),
	}
	c.Doubt, c.Unheard = g.Doubt()
	c.Undecided = g.Undecided()
	for _, m := range g.Members() {
		if m.Voter {
			c.Voters = append(c.Voters, m.Server)
		} else {
			c.Learners = append(c.Learners, m.Server)
		}
	}
	return c
}

// answerCandidate answers peer.AskCandidate with the state of this node's replica of a Raft group.
func (rs *Replicas) answerCandidate(_ context.Context, group uint64) (Candidate, error) {
	if p := rs.Partitions.Group(group); p != nil && rs.CaughtUp.Load() {
		return p.candidate(), nil
	}
	return Candidate{Server: rs.Self, Closed: rs.disk.Data.Exists(disk.PartitionDir(group))}, nil
}
