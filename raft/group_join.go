package raft

import (
	"fmt"
	"math"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// A server may leave a group, remove its replica, and get a new one later. The new replica receives the log from its beginning, with all
// earlier configurations, and raft acts on the last one that it has. So for a while the replica takes itself for the voter that it once was,
// although it has forgotten what it acknowledged. If it lost the leader then, it could elect another one, with other such replicas or alone.
//
// So a new replica stores where the leader's log ended when it was added, as a position that it misses (group_damage.go). Until its own log
// reaches that far, it does not stand for election, and votes only for logs that do. The leader makes it a voter only after that.

// noteLeadersEnd is called with each append. The first ones to an empty log ask whether it ends where the leader's does.
func (g *Group) noteLeadersEnd(r *run, req *hraft.AppendEntriesRequest) error {
	if req.PrevLogEntry == 0 || !g.cfg.Joining() || endOf(g.cfg.Log) != (position{}) {
		return nil
	}
	first := g.cfg.Stable.missing() == position{}
	if err := g.cfg.Stable.recordMissing(position{storage.Term(req.PrevLogTerm), storage.Index(req.PrevLogEntry)}); err != nil {
		g.fail(err)
		return err
	}
	if first {
		g.clearMissing(r)
	}
	return nil
}

// predatesJoin reports whether this replica is new, and both its log and one with this end may stop before the entry that has added it.
func (g *Group) predatesJoin(end position) bool {
	if !g.cfg.Joining() {
		return false
	}
	own, missing := endOf(g.cfg.Log), g.cfg.Stable.missing()
	if missing == (position{}) {
		return own == position{} // it has not heard from the leader
	}
	return missing.index != math.MaxUint64 && own.below(missing) && end.below(missing)
}

// inThePast returns an error while the configuration of this replica may be an earlier one, from before it was added.
func (g *Group) inThePast() error {
	if g.predatesJoin(endOf(g.cfg.Log)) {
		return fmt.Errorf("%w: the new replica of group %d has not caught up", ErrRefused, g.cfg.ID)
	}
	return nil
}

// passedJoin reports whether a follower has all entries that the leader had when it began to send to it.
func (s *followers) passedJoin(id hraft.ServerID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.byServer[id]
	return f != nil && f.firstAsked > 0 && f.matched >= f.firstAsked
}
