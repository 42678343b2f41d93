package raft

import (
	"context"
	"errors"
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
	// single is true if this server is the only one of the group. It is set at each start of raft, because raft's timers depend on it.
	single   atomic.Bool
	refused  atomic.Bool   // the last entries of a leader were refused with ErrFull
	cutOff   atomic.Bool   // see SetCutOff
	growing  atomic.Bool   // another server is about to be added
	reported atomic.Uint64 // index of the first damaged entry that was needed, in this run or leadership; 0 if there was none
	slots    chan struct{} // one for each proposal in raft's hands

	members   atomic.Pointer[hraft.Configuration] // while raft is stopped
	offline   atomic.Bool                         // see Repairing
	repairing sync.Mutex                          // held while a repair changes the log
	doubts    doubts

	began        time.Time
	readersUntil atomic.Int64 // nanoseconds after began; see hasReaders

	seeding atomic.Pointer[seeding] // nil without a Seed, and after the replica has caught up

	tombstones tombstoneLease

	grace     atomic.Int64 // see Partition.Settle and PartitionConfig.Grace
	importing sync.Mutex   // held by InstallRecords; taken before restartMu
	gaining   sync.Mutex   // held from the call of Leadership(true) until leads is set; taken before mu
	restartMu sync.Mutex   // held during a start, stop or install, so that there is one at a time; taken before mu

	mu      sync.Mutex // guards the fields below; taken while holding a partition's lock, so nothing is called while holding it
	run     *run       // nil while raft is stopped
	stopped bool
	leads   bool
	ledFrom rpc.Position  // the barrier with which this leadership began
	changed time.Time     // when leads changed
	leading chan struct{} // closed while this node leads

	votes        votes
	transferring atomic.Bool // one transfer at a time, so that calls do not accumulate while the disk hangs
	reconcileMu  sync.Mutex  // held during a change of members, so that there is one at a time

	ctx        context.Context // ends with the group; context.Cause returns the reason
	end        context.CancelCauseFunc
	background sync.WaitGroup // snapshots, barriers and transfers; see goBackground
	snapshots  atomic.Int32   // the state of snapshotSoon
}

// StartGroup starts the group. If the log is empty, it first writes the entry that names the voters,
// unless cfg.Join is set. If this server is the only voter, it leads at once, without waiting for timers;
// see Leading. If the group is new and has several voters, the first one starts an election at once.
//
// Errors: an invalid cfg; ErrStable if term and vote are missing or older than the log; ErrLogLost if the log ends before its snapshot, or
// is empty although the group has voted; errors of the log.
func StartGroup(cfg GroupConfig) (*Group, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	g := &Group{
		cfg:     cfg,
		began:   time.Now(),
		logger:  cfg.Logger.WithLazy(zap.Uint64("group", cfg.ID)),
		leading: make(chan struct{}),
		slots:   make(chan struct{}, cfg.MaxAppendEntries-reservedSlots),
	}
	g.ctx, g.end = context.WithCancelCause(context.Background())
	g.logs = &logStore{
		log:         cfg.Log,
		rule:        cfg.rule,
		commit:      g.commitIndex,
		applied:     g.Applied,
		single:      g.single.Load,
		beforeWrite: g.sendEarly,
		afterWrite:  g.wrote,
		damaged:     g.damaged,
		fail:        g.fail,
		failed:      g.Failed,
		rolled:      g.snapshotSoon,
		logger:      g.logger,
	}
	g.logs.yield.gate = cfg.Bulk
	if !cfg.Join {
		g.logs.first = configurationOf(cfg.Voters)
	} else {
		g.logs.beforeFirstAck = cfg.Stable.RecordEntries
	}
	if cfg.Observer != nil {
		g.logs.writes = new(writeTimes)
	}
	g.fsm = &fsm{
		machine:    cfg.Machine,
		header:     g.logs.header,
		entry:      g.logs.entry,
		rule:       cfg.rule,
		failed:     g.Failed,
		fail:       g.fail,
		configured: g.membersCommitted,
		moved:      g.push,
		skipped:    g.skipped,
	}
	g.snaps = &snapshotStore{log: cfg.Log, fail: g.fail}
	if cfg.ready != nil {
		cfg.ready(g)
	}
	empty, err := g.checkState()
	if err != nil {
		return nil, err
	}
	if !empty && !cfg.noPeers() { // it may have given a lease before the restart
		g.tombstones.renewed.Store(new(g.began))
	}
	isNew := empty && !cfg.Join
	if isNew {
		if err := g.bootstrap(); err != nil {
			return nil, err
		}
	}
	if cfg.Log.Recovered().CutNonZero && !cfg.noPeers() { // in case storage.Config.Torn has not
		if err := cfg.Stable.NoteTorn(); err != nil {
			return nil, err
		}
	}
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if err := g.start(); err != nil {
		return nil, err
	}
	if isNew && len(cfg.Voters) > 1 && cfg.Voters[0] == cfg.Server {
		if err := g.Campaign(); err != nil {
			g.logger.Warn("the first voter starts its election only after a timeout", zap.Error(err))
		}
	}
	return g, nil
}

// checkState checks that log, snapshots and vote fit together, before raft uses them.
func (g *Group) checkState() (empty bool, err error) {
	b := g.cfg.Log.Bounds()
	snaps := g.cfg.Log.Snapshots()
	vote, exists := g.cfg.Stable.State()
	hasEntries := b.Last >= b.First
	if !hasEntries && len(snaps) == 0 && b.First <= 1 {
		// An empty log may have a term above 1 if a leader was elected and its first entry never arrived. A vote proves that there were
		// entries (Stable.RecordEntries). If the log was cut before its first entry, it is not lost: the ballot records what it held.
		alone := !g.cfg.Join && len(g.cfg.Voters) == 1
		tornAlone := alone && vote.Missing.Index == rpc.UnknownIndex
		noted := vote.Missing != (rpc.Position{}) && !tornAlone
		laterTerm := vote.Term > 1 && !g.cfg.Join
		hadEntries := vote.VoteTerm > 0 || laterTerm
		if hadEntries && !noted {
			return false, &LogLostError{Group: g.cfg.ID}
		}
		return true, nil
	}
	lastTerm := storage.Term(0)
	if hasEntries {
		lastTerm = b.LastTerm
	}
	if len(snaps) > 0 {
		newest := snaps[len(snaps)-1]
		lastTerm = max(lastTerm, newest.Term)
		emptyAfterIt := !hasEntries && b.First == newest.Index+1
		if newest.Index > b.Last && !emptyAfterIt {
			return false, &LogLostError{Group: g.cfg.ID, Last: b.Last, Expected: newest.Index}
		}
	} else if b.First > 1 {
		return false, &LogLostError{Group: g.cfg.ID, Last: b.Last, Expected: b.First - 1}
	}
	switch {
	case !exists:
		return false, &StableError{Group: g.cfg.ID, Reason: "they are missing, but the log has entries"}
	case storage.Term(vote.Term) < lastTerm:
		return false, &StableError{Group: g.cfg.ID, Reason: fmt.Sprintf("the term is %d, but the log has entries of term %d", vote.Term, lastTerm)}
	}
	return false, nil
}

// bootstrap writes entry 1 of term 1, which names the voters. hraft.BootstrapCluster writes the same, but cannot be repeated after a crash
// between its two writes. Every voter writes the same bytes.
func (g *Group) bootstrap() error {
	if err := g.cfg.Stable.AdvanceTerm(1); err != nil {
		g.fail(err)
		return err
	}
	return g.logs.storeFirst()
}

// configurationOf encodes a configuration with these voters.
func configurationOf(voters []ServerID) []byte {
	var c hraft.Configuration
	for _, v := range voters {
		c.Servers = append(c.Servers, hraft.Server{Suffrage: hraft.Voter, ID: hraft.ServerID(v), Address: hraft.ServerAddress(v)})
	}
	return hraft.EncodeConfiguration(c)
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

// leadsOnceTold is IsLeader for a goroutine that GroupConfig.Leadership may have started, and that may be faster than that call.
func (g *Group) leadsOnceTold() bool {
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

// OnlyVoter reports whether this server is the only one with a vote. A server that joins or was removed may see one voter too, but another one.
func (g *Group) OnlyVoter() bool { return g.onlyVoter.Load() }

// Alone reports whether the group certainly has no other replica, not even a learner.
func (g *Group) Alone() bool {
	if g.single.Load() {
		return true
	}
	if g.Repairing() {
		return false
	}
	return g.OnlyVoter() && g.learners.Load() == nil && !g.lacks()
}

// Propose replicates data and applies it on every replica. data must not be empty, and the caller must not change it afterwards. While
// there are too many proposals in progress, Propose waits until ctx ends, so do not call it on an event loop.
func (g *Group) Propose(ctx context.Context, data []byte) Future {
	if len(data) == 0 || len(data) > storage.MaxPayloadBytes {
		return failedProposal(fmt.Errorf("%w: a proposal of %d bytes", ErrTooLarge, len(data)))
	}
	select {
	case g.slots <- struct{}{}:
	case <-ctx.Done():
		return failedProposal(ctx.Err())
	}
	p := &proposal{group: g, done: make(chan struct{})}
	if err := g.submit(data, p); err != nil {
		<-g.slots
		return failedProposal(err)
	}
	return p
}

// Barrier waits until everything that is committed so far is applied here. It works only on the leader.
func (g *Group) Barrier(ctx context.Context) error {
	select {
	case g.slots <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	p := &proposal{group: g, done: make(chan struct{})}
	if err := g.submitBarrier(p); err != nil {
		<-g.slots
		return err
	}
	select {
	case <-p.done:
		return p.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// submit gives data to raft and w to the resolver. It never blocks. So it may be
// called on an event loop, or while holding a lock that the state machine takes.
//
// Proof, for raft 1.7.3: ApplyLog sends to applyCh in a select without timeout. With BatchApplyCh, that channel has MaxAppendEntries places
// (NewRaft). Each taken place belongs to a future that raft's main goroutine has not received, so its entry is not written. There are
// at most this many such futures: MaxAppendEntries-reservedSlots of Propose and Barrier (they hold a slot of g.slots until they are
// resolved); MaxInFlight of a partition (it submits more only while all of its entries are written); and one barrier of a new
// leadership. That is less than MaxAppendEntries, so a place is free. The rest of ApplyLog only counts a metric.
func (g *Group) submit(data []byte, w waiter) error {
	return g.submitFuture(w, func(r *hraft.Raft) hraft.Future { return r.ApplyLog(hraft.Log{Data: data}, 0) })
}

func (g *Group) submitBarrier(w waiter) error {
	return g.submitFuture(w, func(r *hraft.Raft) hraft.Future { return r.Barrier(0) })
}

// submitFuture calls to and gives the future to the resolver. It holds mu, so
// the resolver gets the futures in the order in which raft gets the entries.
func (g *Group) submitFuture(w waiter, to func(*hraft.Raft) hraft.Future) error {
	if err := g.Failed(); err != nil {
		return err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return ErrClosed
	}
	if g.run == nil || g.run.closing {
		return &NotLeaderError{Group: g.cfg.ID}
	}
	g.run.resolver.add(to(g.run.raft), w)
	return nil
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

// These are the states of Group.snapshots.
const (
	snapshotIdle = iota
	snapshotRunning
	snapshotAgain // one is running, and another one must follow
)

// snapshotSoon takes a snapshot in the background. Requests during a snapshot lead
// to one more snapshot. raft's main goroutine calls it when a segment is full.
func (g *Group) snapshotSoon() {
	for {
		switch g.snapshots.Load() {
		case snapshotAgain:
			return
		case snapshotRunning:
			if g.snapshots.CompareAndSwap(snapshotRunning, snapshotAgain) {
				return
			}
		case snapshotIdle:
			if g.snapshots.CompareAndSwap(snapshotIdle, snapshotRunning) {
				g.goBackground(g.takeSnapshots)
				return
			}
		}
	}
}

// takeSnapshots takes snapshots until nobody has asked for another one.
func (g *Group) takeSnapshots() {
	for {
		g.snapshots.Store(snapshotRunning)
		if r := g.current(); r != nil && g.Failed() == nil {
			g.takeSnapshot(r)
		}
		if g.snapshots.CompareAndSwap(snapshotRunning, snapshotIdle) {
			return
		}
	}
}

// takeSnapshot saves the state of the state machine beside the log. It does no harm if raft refuses: the next segment causes another
// snapshot, and until then a restart replays more entries.
func (g *Group) takeSnapshot(r *run) {
	before := g.cfg.Log.Snapshots()
	began := time.Now()
	err := r.raft.Snapshot().Error()
	needless := errors.Is(err, hraft.ErrNothingNewToSnapshot) || errors.Is(err, hraft.ErrRaftShutdown)
	if g.cfg.Observer != nil && !needless {
		g.cfg.Observer.Snapshot(time.Since(began), err)
	}
	if err != nil && !needless {
		g.logger.Warn("no snapshot was taken", zap.Error(err))
	}
	if err != nil || !g.cfg.Compact || len(before) == 0 {
		return
	}
	if err := g.cfg.Log.Trim(before[len(before)-1].Offset); err != nil {
		g.fail(fmt.Errorf("raft: trimming the log: %w", err))
	}
}
