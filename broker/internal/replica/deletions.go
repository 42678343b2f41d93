package replica

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/erase"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// A follower with a full disk refuses records, so it never reaches the entries after them that would free its disk. It
// asks the leader for those deletions instead. They are committed, so it may apply them early to the records that it
// has. A follower that lags or was away does the same, so that its readers get no erased records.

// fullFollowerCatchUpTime is how long a full follower may need to reach an erasure although it has room for the
// remaining records. After a refusal, raft waits for up to twice partitionCommit, and backs off for up to 10 s more.
const fullFollowerCatchUpTime = 2*partitionCommit + 10*time.Second

// deletions is what the leader of a partition has deleted, or is erasing.
type deletions struct {
	Start    storage.Offset  `json:"start"`
	Erasures []erase.Erasure `json:"erasures,omitempty"`
	Removed  offsets.Set     `json:"removed,omitempty"` // these wait for an erasure
}

// answerDeletions answers peer.AskDeletions, on the leader of the partition.
func (rs *Replicas) answerDeletions(_ context.Context, key Key) (deletions, error) {
	p, err := rs.FindLed(key.Stream, key.Number)
	if err != nil {
		return deletions{}, err
	}
	e := &p.Erasures
	e.mu.Lock()
	defer e.mu.Unlock()
	d := deletions{Start: p.Raft.LocalStart(), Erasures: e.state.Erasures()}
	d.Removed, _ = e.state.Removed()
	return d, nil
}

// FollowDeletions applies the leader's deletions to this replica, if the replica cannot get them through its log in
// time. It waits for the answer only if the disk is full. Otherwise it asks in the background, because a node that lags
// may have a slow link and hundreds of such replicas.
func (p *Partition) FollowDeletions(ctx context.Context) {
	if p.Raft.Group().RefusesRecords() {
		_ = p.askDeletions(ctx)
	} else if p.behind() || p.Erasures.hasEarly() {
		p.inBackground(func(ctx context.Context) { _ = p.askDeletions(ctx) })
	}
}

// RemindFollowers makes a follower that answers but lags ask for this leader's deletions. It may have been away when
// AwaitFollowers told it of them. It works in the background.
func (p *Partition) RemindFollowers() {
	p.inBackground(func(ctx context.Context) {
		g := p.Raft.Group()
		applied := g.Applied()
		answersButLags := func(m raft.Member) bool { return m.Matched < applied && time.Since(m.Contact) < ConfirmTime }
		if backoff.Sleep(ctx, followerLateAfter) && slices.ContainsFunc(g.Members(), answersButLags) {
			p.replicas.AwaitFollowers(ctx, []*Partition{p})
		}
	})
}

// inBackground runs follow in a goroutine. It does nothing if it has started one for this partition within the last
// ConfirmTime.
func (p *Partition) inBackground(follow func(context.Context)) {
	if rs := p.replicas; p.Erasures.following.CompareAndSwap(false, true) {
		rs.Requests.Go(func() {
			defer p.Erasures.following.Store(false)
			ctx, cancel := context.WithTimeout(rs.Ctx, ConfirmTime)
			defer cancel()
			follow(ctx)
			<-ctx.Done() // no other may start until then
		})
	}
}

// followerLateAfter is how long a follower waits for entries before it asks for deletions. AwaitFollowers waits longer.
const followerLateAfter = peer.StatusTime / 4

// expectDeletions waits for up to followerLateAfter until this replica has applied everything that was acked before the call,
// and reports whether it has. If not, it asks the leader for the deletions.
func (p *Partition) expectDeletions(ctx context.Context) bool {
	soon, cancel := context.WithTimeout(ctx, followerLateAfter)
	defer cancel()
	if p.confirmed(soon) {
		return true
	}
	_ = p.askDeletions(ctx)
	return false
}

// askDeletions applies the leader's deletions to this replica. It also logs its error.
func (p *Partition) askDeletions(ctx context.Context) error {
	rs := p.replicas
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	var d deletions
	number := p.Erasures.asked.Add(1)
	leader, _ := p.Raft.Leader()
	err := rs.peers.Ask(ctx, leader, peer.AskDeletions, Key{p.Stream().ID, p.Number}, &d)
	if err == nil {
		p.Erasures.setEarly(number, &d)
		err = p.Raft.FollowLogStart(d.Start, leader)
	}
	if err != nil {
		rs.Log.Debug("a replica learns of deletions later", zap.Stringer("partition", p), zap.Error(err))
	}
	return err
}

// hasEarly reports whether the replica knows of "early" deletions: ones that the leader has reported, and that the
// replica has not reached in its own log.
func (e *Erasures) hasEarly() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.early)+len(e.earlyRemoved) > 0
}

// setEarly stores the leader's erasures and removals that this replica has not applied yet. number is the sequence
// number of the request. The answer is ignored if a later request has already been answered.
func (e *Erasures) setEarly(number uint64, d *deletions) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if number < e.answered {
		return
	}
	e.answered = number
	e.earlyRemoved = d.Removed
	early := slices.DeleteFunc(d.Erasures, e.appliedLocked)
	if slices.EqualFunc(early, e.early, sameErasure) {
		// The erasures are the same, so the sweeps stay valid. Only earlyRemoved may have changed.
		e.publishLocked()
		return
	}
	e.early = early
	e.earlyAt = time.Now()
	e.refills.Add(1)
	e.publishLocked()
	e.changes.Add(1)
	e.replicas.ErasuresChanged()
}

// endEarlyLocked forgets the early erasures that this replica has applied. The entries before them may have brought
// more of their records, so the replica sweeps again.
func (e *Erasures) endEarlyLocked() {
	removed, _ := e.state.Removed()
	e.earlyRemoved = e.earlyRemoved.Without(removed)
	before := len(e.early)
	e.early = slices.DeleteFunc(e.early, e.appliedLocked)
	if len(e.early) < before {
		e.refills.Add(1)
	}
}

func (e *Erasures) appliedLocked(one erase.Erasure) bool {
	return slices.ContainsFunc(e.state.Erasures(), func(other erase.Erasure) bool { return sameErasure(one, other) })
}

func sameErasure(a, b erase.Erasure) bool {
	return a.ID == b.ID && a.Began == b.Began && a.Below == b.Below && a.Keyless == b.Keyless
}
