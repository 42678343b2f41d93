package raft

import (
	"sync"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
)

// A candidate stores its term and its vote, and then each voter does the same. On slow disks that takes longer than
// ElectionTimeout, and each election would be ended by the next one. So a replica measures how long a vote takes, on its
// own disk and at the voters, and waits a multiple of that until it has a leader again. Only completed writes and
// answers count, so a network partition or a dead node makes no wait longer.

const (
	// votesPerElection is how many times the duration of a vote an election may take: one for the candidate, one for
	// the voters, and one because a write may wait for that of other groups.
	votesPerElection = 3
	// maxElection limits the growth, because a disk may be fast again after one very slow write.
	maxElection = 30 * time.Second
)

// timers sets the timeouts of one run of raft.
type timers struct {
	needed atomic.Int64 // nanoseconds that the present election may take; 0 while there is a leader

	mu       sync.Mutex // held while raft's configuration changes; taken last
	measured time.Time  // when the last vote was measured
	resting  bool       // this replica is a follower that rests (group_rest.go), so its timeouts are singleTimeout
}

// electionTimeout returns how long an election may take at present.
func (t *transport) electionTimeout() time.Duration {
	return max(t.group.cfg.ElectionTimeout, time.Duration(t.timers.needed.Load()))
}

// noteVoteDuration extends the timeout of the present election, if a vote that took d would not fit into it.
func (g *Group) noteVoteDuration(d time.Duration) {
	r := g.current()
	if r == nil || g.Leader() != "" || g.single.Load() {
		return
	}
	r.setTimers(func(s *timers) {
		s.measured = time.Now()
		s.needed.Store(max(s.needed.Load(), int64(min(votesPerElection*d, maxElection))))
	})
}

// electionEnded returns to the configured timeouts.
func (r *run) electionEnded() {
	if r.trans.timers.needed.Load() != 0 {
		r.setTimers(func(s *timers) { s.needed.Store(0) })
	}
}

// votesDue reports whether other replicas may still be storing their votes of the present election, at the given delay
// from now.
func (s *timers) votesDue(delay time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.measured)+delay < time.Duration(s.needed.Load())
}

// setTimers makes a change, and gives raft the timeouts that follow from it. It does not block.
func (r *run) setTimers(change func(*timers)) {
	t := r.trans
	s := &t.timers
	s.mu.Lock()
	defer s.mu.Unlock()
	change(s)
	old := r.raft.ReloadableConfig()
	next := old
	next.HeartbeatTimeout = t.group.cfg.HeartbeatTimeout
	next.ElectionTimeout = t.electionTimeout()
	if s.resting || t.group.single.Load() {
		next.HeartbeatTimeout = singleTimeout
		next.ElectionTimeout = singleTimeout
	}
	if next == old {
		return
	}
	// A candidate restarts its timer only when HeartbeatTimeout falls, so raise it by a nanosecond first.
	if r.raft.State() == hraft.Candidate {
		higher := next
		higher.HeartbeatTimeout++
		higher.ElectionTimeout++
		_ = r.raft.ReloadConfig(higher)
	}
	_ = r.raft.ReloadConfig(next) // valid, because GroupConfig.Validate has accepted the lowest values
}
