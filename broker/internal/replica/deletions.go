package replica

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/erase"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/storage"
)

// A follower with a full disk refuses records, so it never reaches the entries after them that would free its disk. It
// asks the leader for those deletions instead. They are committed, so it may apply them early to the records that it has.
// A follower that lags does the same, so that its readers get no erased records.

// catchUpTime is how long a full follower may need to reach an erasure although it has room for the remaining records.
// After a refusal, raft waits for up to twice partitionCommit, and backs off for up to 10 s more.
const catchUpTime = 2*partitionCommit + 10*time.Second

// deletions is what the leader of a partition has deleted, or is erasing.
type deletions struct {
	Start    storage.Offset  `json:"start"`
	Erasures []erase.Erasure `json:"erasures,omitempty"`
}

// answerDeletions answers AskDeletions.
func (rs *Replicas) answerDeletions(_ context.Context, key Key) (deletions, error) {
	p, err := rs.FindLed(key.Stream, key.Number)
	if err != nil {
		return deletions{}, err
	}
	return deletions{Start: p.Raft.LocalStart(), Erasures: p.Erasures.All()}, nil
}

// FollowDeletions applies the leader's deletions to this replica, if it cannot get them through its log in time.
func (p *Partition) FollowDeletions(ctx context.Context) {
	if p.Raft.Group().RefusesRecords() || p.behind() || p.Erasures.hasEarly() {
		p.askDeletions(ctx)
	}
}

// lateAfter is how long a follower waits for entries before it asks for deletions. AwaitFollowers waits longer.
const lateAfter = peer.StatusTime / 4

// confirmOrFollow reports whether this replica has applied all that was acked before the call. If that fails or takes
// long, it applies at least the deletions.
func (p *Partition) confirmOrFollow(ctx context.Context) bool {
	late := time.AfterFunc(lateAfter, func() {
		if rs := p.replicas; !p.Raft.IsLeader() {
			rs.Requests.Go(func() { p.askDeletions(rs.Ctx) })
		}
	})
	confirmed := !p.behind() && p.Raft.Group().Confirm(ctx) == nil
	if late.Stop() && !confirmed {
		p.FollowDeletions(ctx)
	}
	return confirmed
}

// expectErasure runs confirmOrFollow in the background. A follower that was away has missed AwaitFollowers.
func (p *Partition) expectErasure() {
	if rs := p.replicas; !p.Raft.IsLeader() && p.Erasures.expecting.CompareAndSwap(false, true) {
		rs.Requests.Go(func() {
			defer p.Erasures.expecting.Store(false)
			ctx, cancel := context.WithTimeout(rs.Ctx, ConfirmTime)
			defer cancel()
			p.confirmOrFollow(ctx)
			<-ctx.Done() // the leader asks much more often
		})
	}
}

func (p *Partition) askDeletions(ctx context.Context) {
	rs := p.replicas
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	var d deletions
	leader, _ := p.Raft.Leader()
	err := rs.peers.Ask(ctx, leader, peer.AskDeletions, Key{p.Stream().ID, p.Number}, &d)
	if err == nil {
		p.Erasures.setEarly(d.Erasures)
		err = p.Raft.FollowLogStart(d.Start, leader)
	}
	if err != nil {
		rs.Log.Debug("a replica learns of deletions later", zap.Stringer("partition", p), zap.Error(err))
	}
}

func (e *Erasures) hasEarly() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.early) > 0
}

// setEarly takes over the leader's erasures that this replica has not applied yet.
func (e *Erasures) setEarly(all []erase.Erasure) {
	e.mu.Lock()
	defer e.mu.Unlock()
	early := slices.DeleteFunc(all, e.appliedLocked)
	if slices.EqualFunc(early, e.early, sameErasure) {
		return
	}
	e.early, e.earlyAt = early, time.Now()
	e.refills.Add(1)
	e.publishLocked()
	e.changes.Add(1)
	e.replicas.ErasuresChanged()
}

// endEarlyLocked forgets the early erasures that this replica has applied. The entries before them may have brought more
// of their records, so the replica sweeps again.
func (e *Erasures) endEarlyLocked() {
	before := len(e.early)
	if e.early = slices.DeleteFunc(e.early, e.appliedLocked); len(e.early) < before {
		e.refills.Add(1)
	}
}

func (e *Erasures) appliedLocked(one erase.Erasure) bool {
	return slices.ContainsFunc(e.state.Erasures(), func(other erase.Erasure) bool { return sameErasure(one, other) })
}

func sameErasure(a, b erase.Erasure) bool { return a.ID == b.ID }
