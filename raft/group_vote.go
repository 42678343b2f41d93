package raft

import (
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
)

// winnerWithin is how soon after a vote the voter expects to hear from the new leader. The winner's node may have thousands of
// elections at once.
const winnerWithin = time.Second

// votes tracks the requests of other candidates to this replica.
type votes struct {
	deciding atomic.Int32
	until    atomic.Int64 // winnerWithin after the last vote that was granted, in nanoseconds after Group.began
}

// Electing reports whether this replica is about to vote for another one, or has just done so and has not heard from a leader since. A leader
// may have been elected then, and a call of Campaign would depose it.
func (g *Group) Electing() bool {
	return g.votes.deciding.Load() > 0 || g.Leader() == "" && int64(time.Since(g.began)) < g.votes.until.Load()
}

// deliverVote gives a request for a vote to raft.
func (t *transport) deliverVote(request any) (any, error) {
	g := t.group
	g.votes.deciding.Add(1)
	defer g.votes.deciding.Add(-1)
	response, err := t.deliver(request)
	if r, ok := response.(*hraft.RequestVoteResponse); ok && r.Granted {
		g.votes.until.Store(int64(time.Since(g.began) + winnerWithin))
	}
	return response, err
}
