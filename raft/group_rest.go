package raft

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// An idle group rests (it is quiescent): the connection between two nodes replaces the heartbeats between their
// replicas. A rest is one request of the leader that the follower answers only when the rest ends. Until then, the
// leader's transport answers raft's heartbeats itself while the connection is alive, and the follower's timers do not
// run.
//
//	what ends a rest                                  how the other replica learns of it
//	the follower gets any request, or its raft stops  the follower answers
//	the leader has a new entry                        the entry, or the next heartbeat, is such a request
//	leadership ends, or the leader's disk hangs       the leader sends a last heartbeat
//	the connection ends                               each end notices that within lostAfter
//
// A lost message cannot leave one side resting for ever: a message is lost only if its connection ends, and that ends
// the rest too.
//
// A rest affects only the time at which an election begins, and Raft's safety does not depend on that time. But raft's
// VerifyLeader counts the transport's own answers, so its result proves nothing; Confirm sends its own probes.

const (
	// restAfter is how many heartbeats in a row a follower answers without an entry in between before it is asked to
	// rest.
	restAfter = 5
	// restLease is the shortest LeaderLease with which a group rests. During a rest, the transport holds each heartbeat
	// for up to mux.RestBeat before it answers. With a lease that is not well above that time, the leader would step
	// down.
	restLease = 3 * time.Second
)

// leaderRest is the rest of one follower, on the leader.
type leaderRest struct {
	rpc.RestCall
	sendHeartbeat func()      // ends the rest by sending the follower a heartbeat
	release       func() bool // cancels the heartbeat that the end of the leadership sends; false if too late
}

// answerWhileResting answers an empty append in the place of f if f rests, and reports whether it did. It begins and
// ends rests.
func (t *transport) answerWhileResting(
	ctx context.Context, f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse,
) bool {
	rest := t.updateRest(ctx, f, req)
	if rest == nil {
		return false
	}
	// An empty append that is not a heartbeat is answered at once, but only while the follower's node shows signs of
	// life.
	if !rpc.IsHeartbeat(req) && !rest.Alive() {
		return false
	}
	if rpc.IsHeartbeat(req) {
		// A heartbeat waits for the group's next beat. The wait fails if the follower or the leadership ends the
		// rest.
		if !rest.AwaitBeat(ctx) {
			t.endRest(f)
			return false
		}
		t.followers.noteAnswer(f, nil, nil, nil) // a nil request means an answered heartbeat
		if r := t.group.current(); r != nil {
			// VerifyLeader makes raft send the next heartbeat now, and that heartbeat waits for the next beat too. So
			// many resting groups wake up at the same moment (mux/rest.go). raft's own timer would wake a thread for
			// each group at a different time.
			r.raft.VerifyLeader()
		}
	}
	*resp = hraft.AppendEntriesResponse{Term: req.Term, Success: true}
	return true
}

// updateRest begins a rest if f is idle and has everything, and ends the rest if that is no longer true. It returns the
// rest, or nil if req must really be sent to f.
func (t *transport) updateRest(ctx context.Context, f *follower, req *hraft.AppendEntriesRequest) *leaderRest {
	g := t.group
	if g.cfg.LeaderLease < restLease {
		return nil
	}
	last := uint64(g.cfg.Log.Bounds().Last)
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	switch {
	case f.heartbeats < restAfter || f.knownCommit != last || g.Failed() != nil:
		// The follower was active recently or lacks the last commit, or this group has failed.
		f.endRestLocked()
	case !rpc.IsHeartbeat(req) && req.PrevLogEntry != last:
		// raft is checking an earlier point of the log. Only the follower can say whether its log matches there.
		return nil
	case f.rest == nil && rpc.IsHeartbeat(req):
		// The follower is idle and up to date, so ask it to rest.
		restReq := &rpc.RestRequest{RPCHeader: req.RPCHeader, Term: req.Term, Last: last}
		call := g.cfg.Peers.Rest(g.cfg.ID, ServerID(f.id), restReq, t.followers.isOddNumberedLocked(f))
		if call != nil {
			// Even a group that has failed may send this heartbeat, because it has led in that term.
			sendHeartbeat := func() {
				g.cfg.Peers.Tell(g.cfg.ID, ServerID(f.id), restReq.Heartbeat(), rpc.SendWithoutBlocking)
			}
			f.rest = &leaderRest{
				RestCall:      call,
				sendHeartbeat: sendHeartbeat,
				release:       context.AfterFunc(ctx, sendHeartbeat),
			}
		}
	}
	return f.rest
}

// isOddNumberedLocked reports whether f has an odd number, if the followers are numbered from 0 in the order of their
// names. While a group rests, the leader's transport answers each follower's heartbeat once in mux.RestBeat, and for
// the odd ones it does so half a period later. So the leader's last contact with a majority is never older than half a
// period, and its lease outlasts a longer pause of the process.
func (s *followers) isOddNumberedLocked(f *follower) (odd bool) {
	for id := range s.byServer {
		if id < f.id {
			odd = !odd
		}
	}
	return odd
}

func (t *transport) endRest(f *follower) {
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	f.endRestLocked()
}

// endRestLocked ends the rest of f, if it has one. The follower may have ended it because its raft has restarted, so it
// is sent the commit index again.
func (f *follower) endRestLocked() {
	if f.rest == nil {
		return
	}
	// If release fails, the end of the leadership has already triggered the heartbeat.
	if f.rest.release() {
		f.rest.sendHeartbeat()
	}
	f.rest = nil
	f.heartbeats = 0
	f.knownCommit = 0
}

// followerRest is the rest of this replica, while it follows.
type followerRest struct {
	mu  sync.Mutex             // held while a rest begins or ends
	end atomic.Pointer[func()] // ends the rest; nil if there is none
}

// BeginRest lets this replica rest if it has the leader's term, log and commit index, and reports whether the rest
// began. If so, it calls ended when the rest ends, at the latest when conn ends. BeginRest does not block, so that a
// connection can call it before it reads the next request.
func (g *Group) BeginRest(conn context.Context, req *rpc.RestRequest, ended func()) bool {
	r := g.current()
	if r == nil || !r.trans.rest.mu.TryLock() {
		return false
	}
	t := r.trans
	defer t.rest.mu.Unlock()
	stopping := t.ctx.Err() != nil || g.Failed() != nil
	if t.rests() || stopping || !r.follows(req) {
		return false
	}
	// Do not rest during a write. Ending the rest hands raft a heartbeat, which would wait for the write and hold up
	// the heartbeats of other groups.
	if g.cfg.Log.WriteAge() > 0 {
		return false
	}
	r.setTimers(func(s *timers) { s.resting = true })
	var release func() bool
	end := func() {
		release()
		// Without this heartbeat, raft would find that it has not heard from its leader for long, and would start an
		// election at once.
		_, _ = t.handOver(req.Heartbeat()) // fails only if raft stops
		r.setTimers(func(s *timers) { s.resting = false })
		ended()
	}
	t.rest.end.Store(&end)
	release = context.AfterFunc(conn, t.wake)
	return true
}

// follows reports whether this replica follows the sender of req, and has its log and its commit index.
func (r *run) follows(req *rpc.RestRequest) bool {
	_, leader := r.raft.LeaderWithID()
	sameLeader := r.raft.State() == hraft.Follower &&
		string(leader) == string(req.ID) &&
		r.raft.CurrentTerm() == req.Term
	return sameLeader && r.raft.LastIndex() == req.Last && r.raft.CommitIndex() == req.Last
}

// rests reports whether this replica rests as a follower.
func (t *transport) rests() bool { return t.rest.end.Load() != nil }

// FollowerRests reports whether this replica rests as a follower. It then has all that its leader has committed.
func (g *Group) FollowerRests() bool {
	r := g.current()
	return r != nil && r.trans.rests()
}

// wake ends the rest of this replica, if it has one.
func (t *transport) wake() {
	t.rest.mu.Lock()
	defer t.rest.mu.Unlock()
	if end := t.rest.end.Load(); end != nil {
		(*end)()
		t.rest.end.Store(nil)
	}
}
