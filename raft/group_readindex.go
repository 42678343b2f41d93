package raft

import (
	"context"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/storage"
)

// A leader serves a linearizable read by ReadIndex (Raft thesis, §6.4), which writes nothing. It notes its commit index,
// and sends each voter a probe: an empty append. If a majority answers in the leader's term, no other leader existed
// when the read began, so the noted index covers every ack.
//
// A probe counts only for the reads that began before it was sent. A follower has at most one probe outstanding, and
// all reads that arrive meanwhile share the next one. A probe always crosses the network, also in a resting group.

// readIndex returns an index up to which the log has everything that was acknowledged before the call. It works only on
// the leader, which has then applied that much.
func (g *Group) readIndex(ctx context.Context) (storage.Index, error) {
	select { // a new leader knows the commit index only after its barrier
	case <-g.Leading():
	case <-time.After(leaderRetry):
	}
	g.mu.Lock()
	r := g.run
	leads := g.leads
	barrier := g.ledFrom
	g.mu.Unlock()
	if r == nil {
		return 0, ErrClosed
	}
	commit := storage.Index(r.raft.CommitIndex())
	term := uint64(barrier.Term)
	// Check the leadership after reading the commit index, so that the index belongs to the term of the barrier.
	if !leads || r.raft.State() != hraft.Leader || r.raft.CurrentTerm() != term {
		return 0, g.notLeader()
	}
	if err := r.awaitMajority(ctx, term); err != nil {
		return 0, err
	}
	// Everything up to the barrier is applied already.
	if commit > barrier.Index {
		if err := g.waitApplied(ctx, commit, never); err != nil {
			return 0, err
		}
	}
	return g.Applied(), nil
}

// awaitMajority waits until a majority of the voters has answered, in term, a probe that was sent after the call.
func (r *run) awaitMajority(ctx context.Context, term uint64) error {
	t := r.trans
	g := t.group
	read := t.followers.reads.Add(1)
	for {
		// Take the channel before counting, so that a probe that ends during the count still wakes the select.
		probeEnded := t.followers.nextProbeEnd()
		leadership := t.ctx
		voters, confirmed := 0, 0
		for _, s := range r.raft.GetConfiguration().Configuration().Servers {
			if s.Suffrage != hraft.Voter {
				continue
			}
			voters++
			if ServerID(s.ID) == g.cfg.Server {
				confirmed++
				continue
			}
			var f *follower
			f, leadership = t.followers.get(t.ctx, s.ID, term)
			if f == nil {
				return g.notLeader()
			}
			if r.confirmedOrProbe(f, read) {
				confirmed++
			}
		}
		if confirmed > voters/2 {
			return nil
		}
		select {
		case <-probeEnded:
		case <-leadership.Done():
			return g.notLeader()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// nextProbeEnd returns a channel that is closed when the next probe ends.
func (s *followers) nextProbeEnd() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.probeEnded == nil {
		s.probeEnded = make(chan struct{})
	}
	return s.probeEnded
}

// confirmedOrProbe reports whether f has answered a probe that covers the read with this number. If not, it sends f a
// probe, unless one is outstanding.
func (r *run) confirmedOrProbe(f *follower, read uint64) bool {
	t := r.trans
	s := &t.followers
	s.mu.Lock()
	defer s.mu.Unlock()
	// Send no probe if the read is confirmed, if a probe is outstanding, or if the leader has forgotten this follower.
	if f.confirmed >= read || f.probing || s.byServer[f.id] != f {
		return f.confirmed >= read
	}
	f.probing = true
	f.heartbeats = 0 // a group that is being read does not rest
	req := t.appendAfter(f, s.term, min(uint64(t.group.commitIndex()), f.matched))
	ctx := s.ctx
	covered := s.reads.Load() // the reads that began before this probe is sent
	s.calls.Go(func() {
		ok := r.probe(ctx, f, &req)
		if !ok {
			// f.probing stays set during the pause, so that waiting reads do not retry in a tight loop.
			backoff.Sleep(ctx, leaderRetry)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		f.probing = false
		if ok {
			f.confirmed = covered
		}
		if s.probeEnded != nil {
			close(s.probeEnded)
			s.probeEnded = nil
		}
	})
	return false
}

// probe sends req, and reports whether f is in the term of req.
func (r *run) probe(ctx context.Context, f *follower, req *hraft.AppendEntriesRequest) bool {
	var resp hraft.AppendEntriesResponse
	if r.trans.group.stalled() || r.trans.call(ctx, f.id, req, &resp, nil) != nil { // a probe is also a heartbeat
		return false
	}
	if resp.Term > req.Term {
		r.trans.followers.mu.Lock()
		f.acceptedAt = time.Time{} // the follower must really get the next heartbeat
		r.trans.followers.mu.Unlock()
		r.raft.VerifyLeader() // raft sends its own heartbeats now, and steps down when they are refused
	}
	return resp.Term == req.Term
}
