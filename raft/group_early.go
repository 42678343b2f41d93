package raft

import (
	"context"

	hraft "github.com/hashicorp/raft"
)

// earlyAppend is an append that the leader sends while it syncs the same entries itself (Raft thesis, §10.2.1).
//
// hashicorp/raft gives entries to its replicators only after StoreLogs has returned, so a commit would take two syncs, one after the other.
// StoreLogs therefore sends the entries first. When raft later sends them, the transport gives it the answer to the early append.
//
//	StoreLogs    sendEarly ── write, fdatasync ──▶ returns
//	follower        └──────── write, fdatasync ──────────▶ answers
//	replicator                                     AppendEntries ─┴─▶ raft counts the follower
//
// raft still counts each replica only after that replica's sync, and followers only after the leader's. So nothing is committed earlier
// than it would be on a faster network. If the leader fails during its sync, followers may have entries that it lacks. Nobody was told of
// these entries, and the leader never leads in that term again, so it cannot give their indexes to others.
type earlyAppend struct {
	req   hraft.AppendEntriesRequest
	await awaitAnswer
}

// sendEarly sends entries that this replica is about to write, if it leads. raft's main goroutine calls it, so the answer of State holds
// until StoreLogs returns. It does not block.
func (g *Group) sendEarly(logs []*hraft.Log) {
	if r := g.current(); r != nil && !g.single.Load() && r.raft.State() == hraft.Leader && mayGoEarly(logs) {
		r.trans.sendEarly(logs, uint64(g.commitIndex()))
	}
}

// mayGoEarly reports whether the entries are commands that fit into one request. Changes of membership wait for the leader's disk.
func mayGoEarly(logs []*hraft.Log) bool {
	bytes := 0
	for _, l := range logs {
		if l.Type != hraft.LogCommand {
			return false
		}
		bytes += len(l.Data)
	}
	return len(logs) <= maxAppendEntries && (len(logs) == 1 || bytes <= maxAppendBytes)
}

// sendEarly sends the entries to each voter that has all earlier ones, or is getting the last of them. The other voters are further behind,
// and get the entries from raft.
//
// The slower follower has often not answered for one entry when the next begins. If it got that one only after the leader's sync, it would
// be busy again when the third begins. It would stay one sync behind, and the leader would always have to wait for the same follower.
func (t *transport) sendEarly(logs []*hraft.Log, commit uint64) {
	s := &t.followers
	s.mu.Lock()
	defer s.mu.Unlock()
	if logs[0].Term != s.term {
		return
	}
	for _, f := range s.byServer {
		req := t.appendAfter(f, s.term, commit)
		if f.appending {
			req.PrevLogEntry, req.PrevLogTerm = f.sending, f.sendingTerm
		}
		if f.appending && f.early != nil || req.PrevLogEntry+1 != logs[0].Index || t.group.isLearner(ServerID(f.id)) {
			continue
		}
		req.Entries = logs
		e := &earlyAppend{req: req}
		e.await = t.begin(f.id, &e.req)
		f.early, f.sentCommit = e, max(f.sentCommit, min(commit, f.matched))
	}
}

// sendEntries sends an ordinary append, unless the follower accepts the same entries from an early one. In that case it cuts req down to
// what the early append said, because raft counts all entries of req.
func (t *transport) sendEntries(ctx context.Context, f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse) error {
	if e := t.followers.appendBegan(f, req); e != nil {
		if err := e.await(ctx, resp); err == nil && resp.Success {
			req.Entries = req.Entries[:min(len(req.Entries), len(e.req.Entries))]
			req.LeaderCommitIndex = e.req.LeaderCommitIndex
			return nil
		}
	}
	if sent, err := t.sendOutline(ctx, f, req, resp); sent {
		return err
	}
	return t.call(ctx, f.id, req, resp, nil)
}
