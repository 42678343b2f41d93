package raft

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// followers holds what a leader knows about the servers to which it sends entries, in the last term in which it led.
type followers struct {
	mu        sync.Mutex
	term      uint64
	endedTerm uint64 // leadership has ended in this term and all earlier ones
	closed    bool
	ctx       context.Context // ends with the leadership; the calls of that term use it
	end       context.CancelFunc
	byServer  map[hraft.ServerID]*follower
	calls     sync.WaitGroup // pushes, probes and appends of pipelines
	writing   []*hraft.Log   // the entries that the leader is writing, if they may be sent before its sync
	late      latePush       // the timer for a postponed push of the commit index (group_push.go)
	witness   witness        // what other servers have synced; unlike the rest, it outlasts the term

	reads      atomic.Uint64 // numbers the reads that need a majority (group_readindex.go)
	probeEnded chan struct{} // closed when the next probe ends; nil if nobody waits for that
}

// follower is what the leader knows about one follower. followers.mu guards it.
//
// Besides entries and heartbeats, a follower gets two kinds of empty appends. A push tells it the commit index
// (group_push.go), and a probe confirms the leadership for a read (group_readindex.go).
type follower struct {
	id              hraft.ServerID
	matched, term   uint64         // the last entry that the follower is known to have, and the term of that entry
	firstPrevIndex  uint64         // PrevLogEntry of the first append to it: where the leader's log ended then
	knownCommit     uint64         // the highest commit index that the follower knows; never above matched
	sentCommit      uint64         // the highest one that was sent to it, perhaps without an answer
	noReaders       bool           // its last answer said that no reader waits there
	pauseEnd        time.Time      // without readers, it gets no push of the commit index before this time
	appending       bool           // raft waits for the answer to an append
	connectionBroke bool           // the connection broke during the last append
	appendFailed    bool           // the last append to it has failed, for example because its disk is full
	pushing         bool           // a push waits for its answer
	probing         bool           // a probe waits for its answer
	confirmed       uint64         // the last read (followers.reads) for which it has confirmed the leadership
	pipeline        *pipeline      // nil until it accepts an append
	lastSize        int            // pipeline.size of the last pipeline
	upToDateAt      time.Time      // it has all entries that the leader had at this time
	heartbeats      int            // heartbeats that it has answered since its last entry or probe
	rest            *leaderRest    // nil if it does not rest
	lastAnswer      time.Time      // when it last answered
	acceptedAt      time.Time      // when it last accepted entries; zero if it must get the next heartbeat
	credit          throttleCredit // bytes that it may get without waiting for the Throttle, as a learner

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
		// This is the first call of a new leadership. What the followers had in an earlier term no longer counts.
		s.endLocked()
		s.term = term
		s.byServer = make(map[hraft.ServerID]*follower)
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
	if f := s.byServer[id]; f != nil {
		f.closePipelineLocked()
	}
	delete(s.byServer, id)
	s.witness.forget(ServerID(id))
}

// leadershipLost cancels the calls of a leadership. Without that, a call to a server that is down would keep its
// entries in memory until the server returns.
func (s *followers) leadershipLost(term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endedTerm = max(s.endedTerm, term)
	if s.endedTerm >= s.term {
		s.endLocked()
	}
}

func (s *followers) endLocked() {
	if s.end != nil {
		s.end()
		s.end = nil
		s.byServer = nil
	}
}

// close ends all calls. The caller must then wait for s.calls.
func (s *followers) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.endLocked()
}

// shortenAfterBreak cuts req down to one entry if the connection to f broke during the last append. The new connection
// may not last long enough for more.
func (s *followers) shortenAfterBreak(f *follower, req *hraft.AppendEntriesRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if f.connectionBroke {
		req.Entries = req.Entries[:min(1, len(req.Entries))]
	}
}

// appendBegan notes that raft's own append to f has begun, and reports whether it continues what f is known to have.
func (s *followers) appendBegan(f *follower, req *hraft.AppendEntriesRequest) (continues bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f.appending = true
	f.firstPrevIndex = cmp.Or(f.firstPrevIndex, req.PrevLogEntry)
	if len(req.Entries) > 0 {
		f.heartbeats = 0
	}
	return f.matched == req.PrevLogEntry
}

// noteAnswer records the answer to a request to f. req is nil if the request was a heartbeat.
func (s *followers) noteAnswer(
	f *follower, req *hraft.AppendEntriesRequest, resp *hraft.AppendEntriesResponse, err error,
) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if req != nil {
		f.appending = false
		f.appendFailed = err != nil
		f.connectionBroke = rpc.ConnectionBroke(err)
		if err != nil || !resp.Success {
			// The appends after a failed one cannot succeed, because the follower lacks their predecessor.
			f.closePipelineLocked()
		}
	}
	if err != nil {
		return
	}
	f.lastAnswer = time.Now()
	if req == nil {
		f.heartbeats++
	}
	if req != nil && resp.Success {
		f.matched, f.term = rpc.LastOf(req)
		s.witness.note(ServerID(f.id), req.Term, f.matched)
		f.knownCommit = max(f.knownCommit, min(req.LeaderCommitIndex, f.matched))
		f.noReaders = resp.NoRetryBackoff // Group.Deliver reuses this flag in successful answers
		if len(req.Entries) > 0 {
			f.acceptedAt = f.lastAnswer
		}
	}
}

// currentFor is the longest time by which a follower may lag and still count as up to date.
const currentFor = time.Second

// isCurrent reports whether a server has all entries that the leader had currentFor ago, however many came since.
func (s *followers) isCurrent(id ServerID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.byServer[hraft.ServerID(id)]
	return f != nil && time.Since(f.upToDateAt) < currentFor
}

// refuses reports whether the last append to a server has failed.
func (s *followers) refuses(id ServerID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	f := s.byServer[hraft.ServerID(id)]
	return f != nil && f.appendFailed
}

// appendAfter returns an empty append that follows the last entry that f is known to have. The caller holds
// followers.mu.
func (t *transport) appendAfter(f *follower, term, commit uint64) hraft.AppendEntriesRequest {
	me := []byte(t.group.cfg.Server)
	return hraft.AppendEntriesRequest{
		ProtocolVersion:   hraft.ProtocolVersionMax,
		ID:                me,
		Addr:              me,
		Term:              term,
		PrevLogEntry:      f.matched,
		PrevLogTerm:       f.term,
		LeaderCommitIndex: commit,
	}
}
