package raft

import (
	"context"
	"fmt"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Serve answers a request that another replica sent with Transport.Call. body is the snapshot of an
// *hraft.InstallSnapshotRequest, otherwise nil. ctx limits the wait of an rpc.ConfirmRequest or an rpc.ForwardRequest.
// The other requests take as long as this replica's disk needs.
//
// Errors: those of Deliver, Install and GroupConfig.Forwarded; ErrNotLeader if only the leader can answer. After
// ErrFailed and ErrClosed, the caller must not send any answer.
func (g *Group) Serve(ctx context.Context, request any, body []byte) (response any, err error) {
	switch r := request.(type) {
	case *hraft.AppendEntriesRequest:
		const seededBytes = 0
		return g.deliverEntries(r, seededBytes)
	case *rpc.OutlineRequest:
		return g.deliverOutline(ctx, r)
	case *hraft.InstallSnapshotRequest:
		return g.Install(r, body)
	case *rpc.InstallRecordsRequest:
		return g.InstallRecords(ctx, r, body)
	case *rpc.RecordsRequest:
		return g.serveRecords(ctx, r, recordsBytes)
	case *rpc.SizedRecordsRequest:
		return g.serveRecords(ctx, &r.RecordsRequest, r.Bytes)
	case *rpc.SurveyRequest:
		return g.serveSurvey(r)
	case *rpc.LedRequest:
		return g.serveLed(r)
	case *rpc.ConfirmRequest, *rpc.ReadIndexRequest:
		applied, err := g.confirmHere(ctx, r)
		return &rpc.ConfirmResponse{Applied: applied}, err
	case *rpc.ForwardRequest:
		return &rpc.ForwardResponse{}, g.forwardHere(ctx, r.Data)
	}
	return g.Deliver(request)
}

// Deliver gives a request from another node to raft and returns the answer, after all writes that the request needs.
// The log keeps the payload of each entry for ever, so each must be a separate slice, not part of a larger buffer.
//
// Errors:
//   - ErrRefused for a snapshot. Install handles snapshots, because raft's own installSnapshot leaves a stale last
//     entry, and the group would then grant votes that it must refuse (hashicorp/raft #697).
//   - ErrFull for records while the disk has no room.
//   - ErrFailed and ErrClosed: the caller must not send any answer.
func (g *Group) Deliver(request any) (any, error) {
	if err := g.Failed(); err != nil {
		return nil, err
	}
	run := g.current()
	if run == nil || run.resolvingDoubt.Load() {
		// A replica that is repairing its log or is in doubt surveys the senders too.
		g.doubts.noteSender(request)
	}
	if run == nil {
		return nil, ErrClosed
	}
	deliver := run.trans.deliver
	switch r := request.(type) {
	case *hraft.AppendEntriesRequest:
		if err := g.checkFirstLeader(r.ID, r.Term); err != nil {
			return nil, err
		}
		full := g.onlyClientData(r.Entries) && g.cfg.Full()
		if len(r.Entries) > 0 {
			g.refusedAsFull.Store(full)
		}
		if full {
			// Deliver the commit index all the same: the replica can delete only what it knows to be committed.
			empty := *r
			empty.Entries = nil
			_, _ = g.Deliver(&empty)
			return nil, ErrFull
		}
		if err := g.noteLeadersEnd(run, r); err != nil {
			return nil, err
		}
		run.trans.followers.witness.note(ServerID(r.ID), r.Term, r.LeaderCommitIndex)
		g.logs.yield.noteAppend(r)
		if g.needsCopy(r) {
			return g.copyAppend(run, r)
		}
		request = g.capped(r)
		if rpc.IsHeartbeat(r) {
			deliver = run.deliverHeartbeat
		}
	case *hraft.RequestVoteRequest:
		// Check the candidate's log before raft sees the request. raft compares it only with the entries that are left
		// here, and does not know that a replica in doubt may have acknowledged more.
		vote := *r
		end := rpc.Position{Term: storage.Term(r.LastLogTerm), Index: storage.Index(r.LastLogIndex)}
		if err := g.checkCandidateLog(end); err != nil {
			return nil, err
		}
		vote.RPCHeader = g.asVoter(r.RPCHeader, end)
		request = &vote
		deliver = run.trans.deliverVote
	case *hraft.RequestPreVoteRequest:
		vote := *r
		end := rpc.Position{Term: storage.Term(r.LastLogTerm), Index: storage.Index(r.LastLogIndex)}
		if err := g.checkCandidateLog(end); err != nil {
			return nil, err
		}
		vote.RPCHeader = g.asVoter(r.RPCHeader, end)
		request = &vote
		deliver = run.deliverPreVote
	case *hraft.TimeoutNowRequest:
		// A replica that may not campaign and has no term yet must not start an election. The election would give it a
		// term that no leader has.
		if err := g.mayCampaign(); err != nil && g.cfg.Stable.Term() == 0 {
			return nil, err
		}
	default:
		return nil, fmt.Errorf("%w: %T", ErrRefused, request)
	}
	response, err := deliver(request)
	if failed := g.Failed(); failed != nil {
		return nil, failed // the answer may depend on a term or vote that is not durable
	}
	if r, ok := response.(*hraft.AppendEntriesResponse); ok && r.Success {
		run.electionEnded()
		// raft reads NoRetryBackoff only after a failure. So a successful answer reuses the flag to tell the leader
		// that no reader waits here (follower.noReaders).
		r.NoRetryBackoff = !g.hasReaders()
	}
	return response, err
}

// RefusesRecords reports whether this replica falls behind its leader because its disk has no room.
func (g *Group) RefusesRecords() bool { return g.refusedAsFull.Load() && g.cfg.Full() && !g.IsLeader() }

// onlyClientData reports whether there are entries, and clients have caused all of them. A replica with a full disk
// refuses only such requests. It accepts all others completely, because entries such as a new log start, the first
// entry of a new leader or the deletion of a stream are needed to free space.
func (g *Group) onlyClientData(entries []*hraft.Log) bool {
	for _, l := range entries {
		if l.Type != hraft.LogCommand || !g.cfg.rule.fromClient(l.Data) {
			return false
		}
	}
	return len(entries) > 0
}

// capped returns the request with a commit index that is not above the last entry that the request covers. raft 1.7.3
// commits min(leader's commit index, its own last index), but Raft (figure 2) says "index of last new entry". The
// difference is the entries that a former leader left at the end of the log. The new leader did not send them, and they
// are not committed.
//
// capped also removes entries that are already applied here. raft would look for them in the log, where retention may
// have deleted them or they may be damaged, and would store them again after a snapshot.
func (g *Group) capped(r *hraft.AppendEntriesRequest) *hraft.AppendEntriesRequest {
	last, _ := rpc.LastOf(r)
	applied := uint64(g.Applied())
	hasApplied := len(r.Entries) > 0 && r.Entries[0].Index <= applied
	if r.LeaderCommitIndex <= last && !hasApplied {
		return r
	}
	c := *r
	c.LeaderCommitIndex = min(r.LeaderCommitIndex, last)
	// Applied entries are committed, so they match the leader's. Move the start of the request past them.
	for len(c.Entries) > 0 && c.Entries[0].Index <= applied {
		c.PrevLogEntry = c.Entries[0].Index
		c.PrevLogTerm = c.Entries[0].Term
		c.Entries = c.Entries[1:]
	}
	return &c
}
