package raft

import (
	"context"
	"fmt"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A server may leave a group, remove its replica, and get a new one later. The new replica receives the log from its
// beginning, with all earlier configurations, and raft acts on the last one that it has. So for a while the replica
// believes that it is still a voter, although it has forgotten what it acknowledged. If it lost the leader
// then, it could elect another one, with other such replicas or alone.
//
// So a new replica stores where the leader's log ended when it was added, as a position that it misses
// (group_doubt.go). Until its own log reaches that far, it does not stand for election, and votes only for logs that
// do. The leader makes it a voter only after that.
//
// The replica has forgotten its term too. A leader that was removed long ago could count the replica as its old voter,
// and commit entries with it. So the replica accepts its first term only from a leader that a majority has just
// confirmed.

// noteLeadersEnd stores where the leader's log ends, if this replica is new and empty. It is called for each append.
// The leader's first appends to a new replica follow its own last entry, so PrevLogEntry reveals that end.
func (g *Group) noteLeadersEnd(r *run, req *hraft.AppendEntriesRequest) error {
	if req.PrevLogEntry == 0 || !g.joinsEmpty() || req.Term < g.cfg.Stable.Term() {
		return nil
	}
	first := g.cfg.Stable.Missing() == rpc.Position{}
	end := rpc.Position{Term: storage.Term(req.PrevLogTerm), Index: storage.Index(req.PrevLogEntry)}
	if err := g.cfg.Stable.RecordMissing(end); err != nil {
		g.fail(err)
		return err
	}
	if first {
		g.resolveDoubt(r)
	}
	return nil
}

// joinsEmpty reports whether this replica is new, and has no entry yet.
func (g *Group) joinsEmpty() bool {
	return g.cfg.Joining() && endOf(g.cfg.Log) == rpc.Position{}
}

// awaitsFirstLeader reports whether this replica is new, and does not know yet where the leader's log ends.
func (g *Group) awaitsFirstLeader() bool {
	return g.joinsEmpty() && g.cfg.Stable.Missing() == rpc.Position{}
}

// checkFirstLeader returns an error if this replica is new and has no term yet, unless the sender of a request proves
// that it leads in that term. The real leader needs no new replica for its majority.
func (g *Group) checkFirstLeader(sender []byte, term uint64) error {
	if !g.cfg.Joining() || g.cfg.Stable.Term() > 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(g.ctx, surveyTime)
	defer cancel()
	var current hraft.AppendEntriesResponse
	err := g.call(ctx, ServerID(sender), &rpc.ReadIndexRequest{}, new(rpc.ConfirmResponse), nil)
	// The read index proves that the sender leads, but not in which term. raft answers an append of term 0 with its
	// term.
	if err == nil {
		probe := &hraft.AppendEntriesRequest{ProtocolVersion: hraft.ProtocolVersionMax}
		err = g.call(ctx, ServerID(sender), probe, &current, nil)
	}
	if err != nil || current.Term != term {
		return fmt.Errorf("%w: %s has not proved to a new replica that it leads group %d in term %d",
			ErrNoPeer, sender, g.cfg.ID, term)
	}
	return nil
}

// passedJoin reports whether a follower has all entries that the leader had when it began to send to it.
func (s *followers) passedJoin(id hraft.ServerID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.byServer[id]
	return f != nil && f.firstPrevIndex > 0 && f.matched >= f.firstPrevIndex
}
