package raft

import (
	"errors"
	"slices"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

const (
	// winnerWithin is how soon after a vote the voter expects to hear from the new leader. The winner's node may have
	// thousands of elections at once.
	winnerWithin = time.Second
	// campaignDelay is how long a replica that has refused a weaker candidate waits before it starts an election itself.
	// The other voters may still elect that candidate.
	campaignDelay = 100 * time.Millisecond
)

// votes tracks the part of this replica in elections.
type votes struct {
	deciding          atomic.Int32              // requests of other candidates in progress
	asking            atomic.Int32              // this replica's own requests without an answer
	storing           atomic.Pointer[time.Time] // when the write in progress began
	term              atomic.Uint64             // of the last vote that was granted
	expectLeaderUntil atomic.Int64              // winnerWithin after that vote, in nanoseconds after Group.began
}

// storesSlowly reports whether a write of the term or the vote is in progress, and may still end within an election.
func (v *votes) storesSlowly() bool {
	began := v.storing.Load()
	return began != nil && time.Since(*began) < maxElection
}

// Electing reports whether this replica is about to vote, or has just done so and has not heard from a leader since. A
// leader may have been elected then, and a call of Campaign would depose it.
func (g *Group) Electing() bool {
	if g.votes.deciding.Load() > 0 || g.votes.storing.Load() != nil {
		return true
	}
	r := g.current()
	if g.Leader() != "" {
		return false
	}
	justVoted := int64(time.Since(g.began)) < g.votes.expectLeaderUntil.Load()
	votesDue := r != nil && r.trans.timers.votesDue(0)
	return justVoted || votesDue
}

// storeBallot runs and measures a write of the term or the vote.
func (g *Group) storeBallot(write func() error) error {
	began := time.Now()
	g.votes.storing.Store(&began)
	defer g.votes.storing.Store(nil)
	err := write()
	g.noteVoteDuration(2 * time.Since(began)) // a vote needs both writes
	return err
}

// BallotWriteAge returns for how long the group has been writing its term or vote, or 0. It does not block.
func (g *Group) BallotWriteAge() time.Duration {
	if began := g.votes.storing.Load(); began != nil {
		return time.Since(*began)
	}
	return 0
}

// deliverVote gives a request for a vote to raft.
func (t *transport) deliverVote(request any) (any, error) {
	g := t.group
	g.votes.deciding.Add(1)
	defer g.votes.deciding.Add(-1)
	response, err := t.deliver(request)
	rival := request.(*hraft.RequestVoteRequest)
	// The replica with the higher rank ends a split vote, so it must not drop the request while it stores its own term
	// and vote. The election timeout grows only after such a write.
	for errors.Is(err, ErrDiskStalled) && g.votes.storesSlowly() && g.outranks(rival) {
		response, err = t.deliver(request)
	}
	r, ok := response.(*hraft.RequestVoteResponse)
	switch {
	case ok && r.Granted:
		g.votes.term.Store(rival.Term)
		g.votes.expectLeaderUntil.Store(int64(time.Since(g.began) + winnerWithin))
	case ok && g.electionOpen(rival.Term) && g.outranks(rival):
		// This replica has refused a weaker candidate, and the term may end without a winner.
		g.goBackground(func() { t.startNextElection(rival.Term) })
	}
	return response, err
}

// deliverPreVote gives a request for a pre-vote to raft, unless this replica is a candidate that stores its term or
// vote. On a slow disk, a voter's timer can fire during that write. raft might then grant the pre-vote before it counts
// the votes, and the voter would depose the replica that it has just elected.
func (r *run) deliverPreVote(request any) (any, error) {
	if r.raft.State() == hraft.Candidate && r.trans.group.votes.storing.Load() != nil {
		return nil, ErrDiskStalled
	}
	if err := r.forgetSilentLeader(); err != nil {
		return nil, err
	}
	return r.trans.deliver(request)
}

// asVoter returns the header under which raft gets the vote request of a candidate whose log ends at end.
//
// raft refuses a candidate that is not a voter in this replica's configuration. But a longer log may have the entry
// that made the candidate a voter, and the candidate may be the only server that can lead (Raft thesis, §4.1). So
// asVoter puts the ID of a known voter into the header. raft checks the ID, but grants the vote to Addr.
func (g *Group) asVoter(candidate hraft.RPCHeader, end rpc.Position) hraft.RPCHeader {
	members := g.Members()
	voter := slices.IndexFunc(members, func(m Member) bool { return m.Voter })
	if voter >= 0 && !hasVote(members, ServerID(candidate.ID)) && endOf(g.cfg.Log).Below(end) {
		candidate.ID = []byte(members[voter].Server)
	}
	return candidate
}

// forgetSilentLeader lets a candidate grant pre-votes after its leader has failed.
//
// After Campaign or a transfer, raft 1.7.3 stays a candidate when it hears from the winner of its term, but notes the
// winner as its leader. It refuses pre-votes while it has a leader, and only a follower times its leader out. If the
// winner failed then, the candidate would never vote again. A heartbeat without a sender clears the leader.
func (r *run) forgetSilentLeader() error {
	term := r.raft.CurrentTerm() // read first, so that raft ignores the heartbeat if it has a later term by then
	_, leader := r.raft.LeaderWithID()
	if leader == "" || r.raft.State() != hraft.Candidate {
		return nil
	}
	if time.Since(r.raft.LastContact()) < r.trans.group.cfg.HeartbeatTimeout {
		return nil
	}
	nobody := hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax}
	_, err := r.trans.handOverInElection(&hraft.AppendEntriesRequest{RPCHeader: nobody, Term: term})
	return err
}

// electionOpen reports whether this replica is in the given term, knows no leader, and has voted for no other replica.
func (g *Group) electionOpen(term uint64) bool {
	return uint64(g.Term()) == term && g.Leader() == "" && g.votes.term.Load() != term
}

// outranks reports whether this replica's log reaches further than that of a rival candidate. If the logs are equal,
// the server with the lower id outranks the other.
func (g *Group) outranks(rival *hraft.RequestVoteRequest) bool {
	mine := endOf(g.cfg.Log)
	theirs := rpc.Position{Term: storage.Term(rival.LastLogTerm), Index: storage.Index(rival.LastLogIndex)}
	if theirs == mine {
		return g.cfg.Server < ServerID(rival.ID)
	}
	return theirs.Below(mine)
}

// startNextElection starts a new election if the election of term still has no winner after campaignDelay. That happens
// if the candidate has a shorter log than this replica, or if both have voted for themselves. The group would otherwise
// wait for a timer. Only the replica that outranks the other calls it, so the two do not collide again.
//
// raft ignores Campaign while it is a candidate. So startNextElection first gives raft a made-up vote request of a
// later term, which makes raft a follower. The request names no candidate and no log: raft does not grant it, and keeps
// its term if it knows a leader by now.
func (t *transport) startNextElection(term uint64) {
	g := t.group
	for due := true; due; {
		// A voter with a slow disk may still decide the election.
		due = g.votes.asking.Load() > 0 && t.timers.votesDue(campaignDelay)
		if !backoff.Sleep(t.ctx, campaignDelay) {
			return
		}
	}
	if !g.electionOpen(term) || t.group.mayCampaign() != nil {
		return
	}
	if r := g.current(); r != nil && r.raft.State() == hraft.Candidate {
		term++
		_, _ = t.deliver(&hraft.RequestVoteRequest{ProtocolVersion: hraft.ProtocolVersionMax, Term: term})
	}
	if g.electionOpen(term) {
		_ = g.Campaign() // if it fails, the timers decide
	}
}
