package raft

import (
	"sync/atomic"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// A replica whose last write was torn in term T does not know how far its log reached. The leader of T can bound that
// doubt by its own end E, so that a majority need not wait for the other replicas. It does so only if it has stepped
// down, and has neither restarted nor lost an entry since.
//
// This is safe if every entry that is ever committed with a forgotten ack is in the log up to E:
//
//   - A replica stores a term before it acks in it. So the forgotten acks went to leaders of T and of earlier terms.
//   - What an earlier leader commits, however late, was in the log of the leader of T when it was elected (§5.4.3).
//   - The leader of T commits only entries that it has synced itself (see pipeline). It never leads in T again, so E
//     is the last of them, whichever acks are still on their way.
//
// The replica then votes only for logs that reach E, as the former leader does, and these have all such entries
// (§5.4.1). raft compares the log that is left too, which covers the acks since the crash.
//
// Each condition is needed. A leader that still leads may be writing an entry that the replica has acked already, and
// commit it afterwards. After a restart or a truncation, a log may end before E. A follower of T may lag, and the leader
// of an earlier term knows nothing of T.

// ledEnd is the last entry that a run of raft has written as the leader. A restart, a repair that stops raft and an
// installed snapshot each begin a new run, which knows none.
type ledEnd struct{ term, index atomic.Uint64 }

func (e *ledEnd) note(last *hraft.Log) {
	e.term.Store(last.Term)
	e.index.Store(last.Index)
}

// serveLed tells a replica in doubt where this server's log ended when it led in req.Term. The answer is empty unless
// this server has stepped down, and its log is unchanged and intact since then.
func (g *Group) serveLed(req *rpc.LedRequest) (*rpc.LedResponse, error) {
	r := g.current()
	if r == nil || storage.Term(r.led.term.Load()) != req.Term {
		return &rpc.LedResponse{}, g.Failed()
	}
	// The order of the reads matters. The state is read after the term, so a follower or candidate has finished leading
	// in that term. The index is read after the state, so it is final. Only raft's main goroutine sets these two
	// states, between its writes.
	state := r.raft.State()
	steppedDown := state == hraft.Follower || state == hraft.Candidate
	end := rpc.Position{Term: req.Term, Index: storage.Index(r.led.index.Load())}
	intact := endOf(g.cfg.Log) == end && !g.mayLackEntries() && g.reportedDamage.Load() == 0
	if !steppedDown || !intact {
		return &rpc.LedResponse{}, g.Failed()
	}
	return &rpc.LedResponse{Last: end.Index}, g.Failed()
}

// askFormerLeader tries to bound the doubt after a torn write. If the survey answer a shows that the server's log ends
// in the term of that write, it asks whether the server led then, and stores its last entry in r.formerLeaderEnd.
func (s *survey) askFormerLeader(r *run, server ServerID, a *rpc.SurveyResponse) {
	g := s.group
	term := g.cfg.Stable.Missing().Term
	onlyTorn := g.lastWriteTorn() && !g.cfg.Joining() // a new replica has forgotten its terms too
	if !onlyTorn || a.End.Term != term || r.formerLeaderEnd.Load() != nil {
		return
	}
	ctx, cancel := s.limitWait(server)
	defer cancel()
	var led rpc.LedResponse
	if g.call(ctx, server, &rpc.LedRequest{Term: term}, &led, nil) == nil && led.Last > 0 {
		r.formerLeaderEnd.Store(&rpc.Position{Term: term, Index: led.Last})
	}
}
