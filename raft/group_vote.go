package raft

import (
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

const (
	// winnerWithin is how soon after a vote the voter expects to hear from the new leader. The winner's node may have thousands of
	// elections at once.
	winnerWithin = time.Second
	// tieAfter is how long a candidate that has a rival waits for other voters to decide between them.
	tieAfter = 100 * time.Millisecond
)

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
	rival := request.(*hraft.RequestVoteRequest)
	switch r, ok := response.(*hraft.RequestVoteResponse); {
	case ok && r.Granted:
		g.votes.until.Store(int64(time.Since(g.began) + winnerWithin))
	case ok && g.standsIn(rival.Term) && g.outranks(rival):
		g.goBackground(func() { t.breakTie(rival.Term) })
	}
	return response, err
}

// standsIn reports whether this replica is a candidate in a term.
func (g *Group) standsIn(term uint64) bool {
	r := g.current()
	return r != nil && r.raft.State() == hraft.Candidate && r.raft.CurrentTerm() == term
}

// outranks reports whether this replica's log reaches further than that of a rival. Of equal logs, the server with the lower id has the rank.
func (g *Group) outranks(rival *hraft.RequestVoteRequest) bool {
	mine, theirs := endOf(g.cfg.Log), position{storage.Term(rival.LastLogTerm), storage.Index(rival.LastLogIndex)}
	return theirs.below(mine) || theirs == mine && g.cfg.Server < ServerID(rival.ID)
}

// breakTie begins the next election, if the one of a term is still open after tieAfter. Two candidates that have voted for themselves would
// otherwise wait for raft's timer, which takes seconds. Only the one with the higher rank calls it, so they do not collide again.
//
// raft ignores timeoutNow while it is a candidate. A request for a vote in a later term makes it a follower first. This one names no candidate
// and no log: raft does not grant it, and keeps its term if it knows a leader by now.
func (t *transport) breakTie(term uint64) {
	select {
	case <-time.After(tieAfter):
	case <-t.ctx.Done():
	}
	if !t.group.standsIn(term) || t.mayCampaign() != nil {
		return
	}
	response, _ := t.deliver(&hraft.RequestVoteRequest{RPCHeader: hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax}, Term: term + 1})
	if r, ok := response.(*hraft.RequestVoteResponse); ok && r.Term == term+1 && t.group.Leader() == "" {
		_ = t.timeoutNow() // if it fails, raft's timer decides
	}
}
