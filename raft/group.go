package raft

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Group is one Raft group on this node. It is safe for concurrent use.
//
// A Group outlives the instances of hashicorp/raft inside it. Installing a snapshot, or
// a leadership transfer that raft never ends, stops one instance and starts the next.
type Group struct {
	cfg    GroupConfig
	logs   *logStore
	snaps  *snapshotStore
	fsm    *fsm
	logger *zap.Logger

	failure atomic.Pointer[error]
	voters  atomic.Int32
	// onlyVoter is true if this server is the only one with a vote.
	onlyVoter atomic.Bool
	// wasOnlyVoter is true if it has been at any time since the start of the group.
	wasOnlyVoter atomic.Bool
	// learners are the members without a vote; nil if there is none.
	learners atomic.Pointer[map[ServerID]bool]
	// single is true if this server is the only one of the group. It is set at each start of raft, because raft's
	// timers depend on it.
	single        atomic.Bool
	refusedAsFull atomic.Bool // the last entries of a leader were refused with ErrFull
	cutOff        atomic.Bool // this replica gets nothing from a leader, and will not soon (SetCutOff)
	growing       atomic.Bool // another server is about to be added
	// reportedDamage is the index of the first damaged entry that was needed in this run or leadership; 0 if there was
	// none.
	reportedDamage atomic.Uint64
	slots          chan struct{} // a semaphore: one value for each unresolved Propose or Barrier

	members   atomic.Pointer[hraft.Configuration] // the last known configuration, for use while raft is stopped
	offline   atomic.Bool                         // raft is stopped until the log is repaired
	repairing sync.Mutex                          // held while a repair changes the log
	doubts    doubts                              // what a replica in doubt knows of the others

	began        time.Time    // when StartGroup created the group
	readersUntil atomic.Int64 // until when the replica counts as having readers, in nanoseconds after began

	seeding atomic.Pointer[seeding] // nil without a Seed, and after the replica has caught up

	tombstones tombstoneLease // keeps tombstones while another replica copies records

	grace     atomic.Int64 // how long tombstones stay, as a time.Duration (PartitionConfig.Grace)
	importing sync.Mutex   // held by InstallRecords; taken before restartMu
	gaining   sync.Mutex   // held from the call of Leadership(true) until leads is set; taken before mu
	restartMu sync.Mutex   // held during a start, stop or install, so that there is one at a time; taken before mu

	// mu guards the fields below. It is taken while a partition's lock is held, so nothing is called while holding it.
	mu             sync.Mutex
	run            *run // nil while raft is stopped
	stopped        bool
	leads          bool          // the answer of IsLeader
	ledFrom        rpc.Position  // the barrier with which this leadership began
	leadsChangedAt time.Time     // when leads changed
	leading        chan struct{} // closed while this node leads

	votes        votes
	transferring atomic.Bool // one transfer at a time, so that calls do not accumulate while the disk hangs
	reconcileMu  sync.Mutex  // held during a change of members, so that there is one at a time

	ctx           context.Context // ends with the group; context.Cause returns the reason
	end           context.CancelCauseFunc
	background    sync.WaitGroup // snapshotState, barriers and transfers; see goBackground
	snapshotState atomic.Int32   // the state of snapshotSoon
}

// Stop ends the group. It first waits until everything in flight is answered. If raft has applied
// anything since the last snapshot, Stop then takes a snapshot, so that the next start replays
// nothing. Finally it shuts down raft. All this takes as long as the disk needs. The log stays open.
func (g *Group) Stop() {
	g.restartMu.Lock()
	g.mu.Lock()
	r := g.run
	g.stopped = true
	g.mu.Unlock()
	g.end(ErrClosed)
	if r != nil {
		r.resolver.drain()
		if g.Failed() == nil {
			g.takeSnapshot(r)
		}
		g.halt(r)
	}
	g.restartMu.Unlock()
	g.background.Wait()
}

// ID returns the number of the group.
func (g *Group) ID() uint64 { return g.cfg.ID }

// Failed returns the error that ended the group, wrapped in ErrFailed, or nil if there was none.
func (g *Group) Failed() error {
	if p := g.failure.Load(); p != nil {
		return *p
	}
	return nil
}

// fail ends the group. The first error goes to Fatal.
func (g *Group) fail(err error) {
	wrapped := fmt.Errorf("%w: %w", ErrFailed, err)
	if g.failure.CompareAndSwap(nil, &wrapped) {
		g.end(wrapped)
		g.logger.Error("the group stops after a failed write", zap.Error(err))
		g.cfg.Fatal(err)
	}
}

// Applied returns the index of the last entry that was applied here.
func (g *Group) Applied() storage.Index { return storage.Index(g.fsm.applied.Load()) }

// IsLeader reports whether this node leads and has applied everything that was committed before it became leader.
func (g *Group) IsLeader() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.leads
}

// isLeaderAfterCallback waits until a running call of GroupConfig.Leadership(true) has taken effect, and then reports
// whether this node leads. A goroutine that this callback has started needs it: IsLeader could still return false.
func (g *Group) isLeaderAfterCallback() bool {
	g.gaining.Lock()
	defer g.gaining.Unlock()
	return g.IsLeader()
}

// Leading returns a channel that is closed while IsLeader returns true.
// After the node has lost leadership, a new call returns a new channel.
func (g *Group) Leading() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.leading
}

// Leader returns the leader, or "" if none is known.
func (g *Group) Leader() ServerID {
	if r := g.current(); r != nil {
		_, id := r.raft.LeaderWithID()
		return ServerID(id)
	}
	return ""
}

// Term returns the current term. An election may already have raised it.
func (g *Group) Term() storage.Term {
	if r := g.current(); r != nil {
		return storage.Term(r.raft.CurrentTerm())
	}
	b, _ := g.cfg.Stable.State()
	return storage.Term(b.Term)
}

// Quorum returns how many voters are a majority, and how many voters there are.
func (g *Group) Quorum() (quorum, voters uint8) {
	n := g.voters.Load()
	return uint8(n/2 + 1), uint8(n)
}

// OnlyVoter reports whether this server is the only one with a vote. A server that joins or was removed may see one
// voter too, but another one.
func (g *Group) OnlyVoter() bool { return g.onlyVoter.Load() }

// Alone reports whether the group certainly has no other replica, not even a learner.
func (g *Group) Alone() bool {
	if g.single.Load() {
		return true
	}
	if g.Repairing() {
		return false
	}
	return g.OnlyVoter() && g.learners.Load() == nil && !g.mayLackEntries()
}

// goBackground runs f on a goroutine that Stop waits for. If the group is stopped, it does nothing and returns false.
func (g *Group) goBackground(f func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return false
	}
	g.background.Go(f)
	return true
}

// current returns the running instance of raft, or nil while raft is stopped.
func (g *Group) current() *run {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.run
}

func (g *Group) notLeader() error { return &NotLeaderError{Group: g.cfg.ID, Leader: g.Leader()} }

// CommitLag returns how many entries of this replica's log are not known to be committed.
func (g *Group) CommitLag() uint64 {
	commit := g.commitIndex() // read first, because the log may grow meanwhile
	return uint64(max(g.cfg.Log.Bounds().Last, commit) - commit)
}

// commitIndex returns the commit index that is written into the log as a hint beside each entry.
func (g *Group) commitIndex() storage.Index {
	applied := g.fsm.applied.Load()
	if r := g.current(); r != nil {
		return storage.Index(max(applied, r.raft.CommitIndex()))
	}
	return storage.Index(applied)
}

// stalled reports whether the current write or sync has taken so long that this node must not send heartbeats.
func (g *Group) stalled() bool { return g.cfg.Log.WriteAge() > g.cfg.DiskStall }
