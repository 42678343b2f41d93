package raft

import (
	"context"
	"errors"
	"time"

	hraft "github.com/hashicorp/raft"
)

// The leader sends no heartbeat to a follower that has accepted entries within the last LeaderLease/skipsPerLease. So a
// leader that is partitioned steps down at most that much later.
const skipsPerLease = 30

// sendHeartbeat sends a heartbeat, unless f has just accepted entries. raft counts those as contact on both replicas.
func (t *transport) sendHeartbeat(
	ctx context.Context, f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse,
) error {
	t.followers.mu.Lock()
	justAccepted := time.Since(f.acceptedAt) < t.group.cfg.LeaderLease/skipsPerLease
	t.followers.mu.Unlock()
	if justAccepted {
		*resp = hraft.AppendEntriesResponse{Term: req.Term, Success: true}
		return nil
	}
	err := t.call(ctx, f.id, req, resp, nil)
	t.followers.noteAnswer(f, nil, nil, err)
	if err == nil {
		t.repeatPush(f)
	}
	return err
}

// deliverHeartbeat gives a heartbeat to raft. If raft is busy with a slow write of the same leader's entries,
// deliverHeartbeat answers in raft's place, so that the leader keeps its lease. That answer changes no state. It is
// also true: raft raises its term before it grants a vote, so with an unchanged term it has voted for no later leader.
func (r *run) deliverHeartbeat(request any) (any, error) {
	t := r.trans
	g := t.group
	req := request.(*hraft.AppendEntriesRequest)
	if t.rests() {
		t.wake()
	}
	for !g.stalled() {
		ctx, cancel := context.WithTimeout(t.ctx, g.cfg.LeaderLease/4)
		response, err := t.handOverUntil(ctx, req)
		cancel()
		if !errors.Is(err, ErrDiskStalled) {
			return response, err
		}
		writing := g.cfg.Log.WriteAge() > 0 && !g.stalled()
		if writing && g.Leader() == ServerID(req.ID) && r.raft.CurrentTerm() == req.Term {
			return &hraft.AppendEntriesResponse{Term: req.Term, LastLog: r.raft.LastIndex(), Success: true}, nil
		}
	}
	// The disk hangs, so stop answering for raft. The leader must not count this replica as healthy.
	return t.handOver(req)
}
