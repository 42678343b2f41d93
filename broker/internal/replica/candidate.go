package replica

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

// Candidate is a replica from which a partition could be recovered.
type Candidate struct {
	Server    raft.ServerID   `json:"server"`
	Closed    bool            `json:"closed,omitempty"` // it has a log that is not open, so the rest is not known
	Led       bool            `json:"led,omitempty"`    // it leads, or follows a leader
	Doubt     bool            `json:"doubt,omitempty"`  // see raft.Group.Doubt
	Undecided bool            `json:"undecided,omitempty"`
	Unheard   []raft.ServerID `json:"unheard,omitempty"`
	Voters    []raft.ServerID `json:"voters,omitempty"`
	Learners  []raft.ServerID `json:"learners,omitempty"`
	Damaged   int             `json:"damaged,omitempty"`  // known corrupt ranges
	Verified  uint64          `json:"verified,omitempty"` // names the last verification; see MayDiscard

	// Where its log ends.
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
	End   uint64 `json:"end"`
	Time  int64  `json:"time,omitempty"` // of the last applied record, Unix ms
}

// Complete reports whether the replica has every acknowledged entry: it is one of two voters, so nothing was committed
// without it. During a move, the other one may have removed it without its knowledge.
func (c *Candidate) Complete(at *catalog.Partition) bool {
	// A learner that replaces the other voter cannot have formed a majority with it.
	third := func(learner raft.ServerID) bool {
		return !slices.ContainsFunc(c.Voters, func(v raft.ServerID) bool { return env.NumberIn(v) == env.NumberIn(learner) })
	}
	return len(at.Nodes) == 2 && at.Target == nil && at.Recovery == nil &&
		len(c.Voters) == 2 && c.Votes() && !c.Doubt && !slices.ContainsFunc(c.Learners, third)
}

// Votes reports whether the replica is a voter, as far as it knows.
func (c *Candidate) Votes() bool { return slices.Contains(c.Voters, c.Server) }

func (p *Partition) candidate() Candidate {
	rs := p.replicas
	g := p.Raft.Group()
	b := p.Raft.Log().Bounds()
	c := Candidate{Server: rs.Self, Led: slices.Contains(rs.peers.ConnectedServers(), g.Leader()),
		Term: uint64(b.LastTerm), Index: uint64(b.Last), End: uint64(b.End), Time: p.Raft.LastTime(),
		Verified: p.verified.ended.Load(), Damaged: len(p.Damage.Kept(p.Raft.LocalStart()))}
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

// answerCandidate answers AskCandidate.
func (rs *Replicas) answerCandidate(_ context.Context, group uint64) (Candidate, error) {
	if p := rs.Partitions.Group(group); p != nil && rs.CaughtUp.Load() {
		return p.candidate(), nil
	}
	return Candidate{Server: rs.Self, Closed: rs.disk.Data.Exists(disk.PartitionDir(group))}, nil
}
