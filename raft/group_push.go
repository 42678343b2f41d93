package raft

import (
	"context"
	"sync"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/storage"
)

// followers holds what a leader knows about the servers to which it sends entries, in the last term in which it led.
//
// hashicorp/raft tells followers that an entry is committed only with the next entry, or after CommitTimeout.
// Readers on the followers would wait that long. So the leader sends an empty append as soon as it knows of a
// commit that a follower does not know: after it has applied entries, and after a follower has acknowledged some.
// It sends at most one empty append at a time to each follower, and none during an ordinary append. If an ordinary
// append did not include the latest commit, an empty one follows when it returns. An idle group sends none.
//
// The empty append names the last entry that the follower has acknowledged in this term, so Raft's own checks make it safe. If it is lost,
// the leader sends another after the next answered heartbeat.
type followers struct {
	mu        sync.Mutex
	term      uint64
	endedTerm uint64 // leadership has ended in this term and all earlier ones
	closed    bool
	ctx       context.Context // ends with the leadership; the calls of that term use it
	end       context.CancelFunc
	byServer  map[hraft.ServerID]*follower
	calls     sync.WaitGroup // pushes and early appends
}

// follower describes one follower. followers.mu guards it.
type follower struct {
	id            hraft.ServerID
	matched, term uint64       // the last entry that the follower is known to have, and the term of that entry
	knownCommit   uint64       // the highest commit index that the follower knows; never above matched
	appending     bool         // an ordinary append is in progress
	pushing       bool         // an empty append is in progress
	early         *earlyAppend // sent, and raft has not asked for its entries yet
	contact       time.Time    // when it last answered
	written       int64        // logStore.written at the last append; only slowDown uses it, without the lock

	resumeOutlines storage.Offset // the follower wants no outlines of records below this offset (group_seed.go)
}

// get returns the follower, and the context for calls to it. It returns nil if this node no longer leads in that term.
func (s *followers) get(run context.Context, id hraft.ServerID, term uint64) (*follower, context.Context) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || term <= s.endedTerm || term < s.term {
		return nil, nil
	}
	if term > s.term {
		s.endLocked()
		s.term, s.byServer = term, make(map[hraft.ServerID]*follower)
		s.ctx, s.end = context.WithCancel(run)
	}
	f := s.byServer[id]
	if f == nil {
		f = &follower{id: id}
		s.byServer[id] = f
	}
	return f, s.ctx
}

// forget removes what the leader knows about a server.
func (s *followers) forget(id hraft.ServerID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byServer, id)
}

// lost ends the calls of a leadership. Otherwise, calls to a server that is down would keep their entries in memory until it comes back.
func (s *followers) lost(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.endedTerm = max(s.endedTerm, term); s.endedTerm >= s.term {
		s.endLocked()
	}
}

func (s *followers) endLocked() {
	if s.end != nil {
		s.end()
		s.end, s.byServer = nil, nil
	}
}

// close ends all calls. The caller must then wait for s.calls.
func (s *followers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.endLocked()
}

// appendBegan notes that an ordinary append to f has begun. If it has entries, appendBegan removes and returns f's early append, or nil.
func (s *followers) appendBegan(f *follower, req *hraft.AppendEntriesRequest) (early *earlyAppend) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f.appending = true
	if len(req.Entries) > 0 {
		early, f.early = f.early, nil
	}
	return early
}

// answered records the answer to a request to f. req is nil if it was not an ordinary append.
func (s *followers) answered(f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if req != nil {
		f.appending = false
	}
	if err != nil {
		return
	}
	f.contact = time.Now()
	if req != nil && resp.Success {
		f.matched, f.term = lastOf(req)
		f.knownCommit = max(f.knownCommit, min(req.LeaderCommitIndex, f.matched))
	}
}

// lastOf returns the index and term of the last entry that a request covers.
func lastOf(req *hraft.AppendEntriesRequest) (index, term uint64) {
	if n := len(req.Entries); n > 0 {
		return req.Entries[n-1].Index, req.Entries[n-1].Term
	}
	return req.PrevLogEntry, req.PrevLogTerm
}

// Returned tells the group that a server may have restarted. A server does not store the commit index on disk, so the leader sends it
// again, now and, if that fails, after the next heartbeat. A learner may have a Seed now, so the leader also tries outlines again.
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
		f.knownCommit, f.resumeOutlines = 0, 0
	}
}

// push sends the commit index to the followers that do not know it yet.
func (t *transport) push() {
	s := &t.followers
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.byServer) == 0 {
		return
	}
	commit := uint64(t.group.commitIndex())
	for _, f := range s.byServer {
		if f.appending || f.pushing || min(commit, f.matched) <= f.knownCommit {
			continue
		}
		f.pushing = true
		term, ctx := s.term, s.ctx
		s.calls.Go(func() {
			for t.pushTo(ctx, f, term) {
			}
		})
	}
}

// pushTo sends one empty append to f if f does not know the latest commit. It returns true if the caller must call it again.
func (t *transport) pushTo(ctx context.Context, f *follower, term uint64) bool {
	commit := uint64(t.group.commitIndex())
	s := &t.followers
	s.mu.Lock()
	covered := min(commit, f.matched)
	if f.appending || covered <= f.knownCommit {
		f.pushing = false
		s.mu.Unlock()
		return false
	}
	req := t.appendAfter(f, term, covered)
	s.mu.Unlock()
	var resp hraft.AppendEntriesResponse
	err := t.call(ctx, f.id, &req, &resp, nil)
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case err != nil:
		f.pushing = false
	case resp.Success:
		f.knownCommit, f.contact = max(f.knownCommit, covered), time.Now()
	default:
		// The follower has lost that entry. raft will notice it with its next append.
		f.matched, f.pushing = 0, false
	}
	return f.pushing
}

// appendAfter returns an empty append that follows the last entry that f is known to have. The caller holds followers.mu.
func (t *transport) appendAfter(f *follower, term, commit uint64) hraft.AppendEntriesRequest {
	me := []byte(t.group.cfg.Server)
	return hraft.AppendEntriesRequest{
		RPCHeader: hraft.RPCHeader{ProtocolVersion: hraft.ProtocolVersionMax, ID: me, Addr: me},
		Term:      term, PrevLogEntry: f.matched, PrevLogTerm: f.term, LeaderCommitIndex: commit,
	}
}
