package raft

import (
	"context"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// hashicorp/raft tells followers that an entry is committed only with the next entry, or after CommitTimeout. Readers
// on the followers would wait that long. So the leader pushes the commit index in an empty append: after it has applied
// entries, and after a follower has acknowledged some. The append names the last entry that the follower has
// acknowledged in this term, so Raft's own checks make it safe.
//
// A push costs both nodes a system call and a switch of threads. So the follower does not answer it, and a follower
// without readers gets at most one in pushEvery: in between, the next entry carries the commit index. Its push also
// waits for the next write to its node, which on a busy node is an entry of another group. After each answered
// heartbeat, the leader repeats the last push with an answer, because it may have been lost. An idle group sends none.

const (
	// pushEvery is the shortest time between two pushes to a follower without readers. It is also how long such a push
	// may wait for the next write to the follower's node.
	pushEvery = mux.GatherTime
	// readersFor is how long a follower counts as one with readers after a reader last waited. A reader that keeps up
	// does not wait while it gets records.
	readersFor = time.Second
)

// latePush sends the commits that followers have missed during their pause. followers.mu guards it.
type latePush struct {
	timer     *time.Timer
	scheduled bool // the timer is set
}

// push tells the followers which entries are committed, if this node leads.
func (g *Group) push() {
	if r := g.current(); r != nil {
		r.trans.push()
	}
}

// push sends the commit index to the followers that have not been sent it.
func (t *transport) push() {
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	t.pushLocked(rpc.SendGathered)
}

// pushLocked sends the commit index to the followers that lack it. It sends to followers without readers in the mode
// noReadersMode. The caller holds followers.mu.
func (t *transport) pushLocked(noReadersMode rpc.SendMode) {
	s := &t.followers
	if len(s.byServer) == 0 {
		return
	}
	commit := uint64(t.group.commitIndex())
	for _, f := range s.byServer {
		// A follower may commit only entries that it is known to share with the leader.
		covered := min(commit, f.matched)
		answerDue := f.appending && !f.pipeline.isFar() // a push follows that answer
		if answerDue || f.pushing || covered <= max(f.knownCommit, f.sentCommit) {
			continue
		}
		mode := rpc.SendWithoutBlocking
		if f.noReaders {
			now := time.Now()
			if now.Before(f.pauseEnd) {
				t.pushAtLocked(f.pauseEnd)
				continue
			}
			mode = noReadersMode
			f.pauseEnd = now.Add(pushEvery)
		}
		req := t.appendAfter(f, s.term, covered)
		if t.sendOneWay(f.id, &req, mode) {
			f.sentCommit = covered
		} else {
			// The push could not be sent without blocking, so a goroutine sends it.
			t.pushWithAnswerLocked(f)
		}
	}
}

// pushAtLocked schedules a push, unless one is scheduled. That push has already waited, so it is written at once.
func (t *transport) pushAtLocked(at time.Time) {
	s := &t.followers
	if s.late.scheduled {
		return
	}
	s.late.scheduled = true
	if s.late.timer != nil {
		s.late.timer.Reset(time.Until(at))
		return
	}
	s.late.timer = time.AfterFunc(time.Until(at), func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.late.scheduled = false
		t.pushLocked(rpc.SendWithoutBlocking)
	})
}

// repeatPush pushes the commit index to f with an answer, unless f is known to have it.
func (t *transport) repeatPush(f *follower) {
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	if t.followers.byServer[f.id] != f || f.pushing {
		return
	}
	if min(uint64(t.group.commitIndex()), f.matched) > f.knownCommit {
		t.pushWithAnswerLocked(f)
	}
}

// pushWithAnswerLocked pushes from another goroutine, which waits for the answer. Nothing is sent during an ordinary
// append.
func (t *transport) pushWithAnswerLocked(f *follower) {
	s := &t.followers
	if f.appending {
		return
	}
	f.pushing = true
	req := t.appendAfter(f, s.term, min(uint64(t.group.commitIndex()), f.matched))
	ctx := s.ctx
	s.calls.Go(func() { t.awaitPush(ctx, f, &req) })
}

// awaitPush sends a push and notes its answer.
func (t *transport) awaitPush(ctx context.Context, f *follower, req *hraft.AppendEntriesRequest) {
	var resp hraft.AppendEntriesResponse
	err := t.call(ctx, f.id, req, &resp, nil)
	t.followers.mu.Lock()
	defer t.followers.mu.Unlock()
	f.pushing = false
	switch {
	case err != nil:
		// The next answered heartbeat repeats the push.
	case resp.Success:
		f.knownCommit = max(f.knownCommit, req.LeaderCommitIndex)
		f.lastAnswer = time.Now()
		t.pushLocked(rpc.SendGathered) // the commit index may have advanced during the call
	default:
		f.matched = 0 // the follower has lost that entry; raft will notice it with its next append
	}
}

// Returned tells the group that a server may have restarted. A server does not store the commit index on disk, so the
// leader sends it again, now and, if that fails, after the next heartbeat. A learner may have a Seed now, so the leader
// also tries outlines again.
func (g *Group) Returned(server ServerID) {
	r := g.current()
	if r == nil {
		return
	}
	r.trans.followers.forgetCommit(hraft.ServerID(server))
	r.trans.push()
}

func (s *followers) forgetCommit(id hraft.ServerID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := s.byServer[id]; f != nil {
		f.knownCommit = 0
		f.sentCommit = 0
		f.resumeOutlines = 0
	}
}

// hasReaders reports whether a reader waits on this replica, or has waited within readersFor.
func (g *Group) hasReaders() bool {
	if g.cfg.ReadersWait == nil {
		return true
	}
	if g.cfg.ReadersWait() {
		g.expectReaders()
	}
	return int64(time.Since(g.began)) < g.readersUntil.Load()
}

// expectReaders notes that a reader waits on this replica.
func (g *Group) expectReaders() { g.readersUntil.Store(int64(time.Since(g.began) + readersFor)) }
