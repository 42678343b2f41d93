package raft

import (
	"context"
	"fmt"
	"time"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// StartGroup starts the group. If the log is empty, it first writes the entry that names the voters,
// unless cfg.Join is set. If this server is the only voter, it leads at once, without waiting for timers;
// see Leading. If the group is new and has several voters, the first one starts an election at once.
//
// Errors: an invalid cfg; ErrStable if term and vote are missing or older than the log; ErrLogLost if the log ends
// before its snapshot, or is empty although the group has voted; errors of the log.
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
		afterWrite:  g.afterWrite,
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
		machine:        cfg.Machine,
		header:         g.logs.header,
		entry:          g.logs.entry,
		rule:           cfg.rule,
		failed:         g.Failed,
		fail:           g.fail,
		configured:     g.membersCommitted,
		afterApply:     g.push,
		afterLostEntry: g.snapshotAfterLoss,
	}
	g.snaps = &snapshotStore{log: cfg.Log, fail: g.fail}
	if cfg.ready != nil {
		cfg.ready(g)
	}
	empty, err := g.checkState()
	if err != nil {
		return nil, err
	}
	// Before the restart, this replica may have granted a lease on its tombstones. Assume that it has just done so.
	if !empty && !cfg.noPeers() {
		g.tombstones.renewed.Store(new(g.began))
	}
	isNew := empty && !cfg.Join
	if isNew {
		if err := g.bootstrap(); err != nil {
			return nil, err
		}
	}
	if cfg.Log.Recovered().CutNonZero && !cfg.noPeers() { // in case the caller has set no storage.Config.Torn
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
		// An empty log may have a term above 1 if a leader was elected and its first entry never arrived. A vote proves
		// that there were entries (Stable.RecordEntries). If the log was cut before its first entry, it is not lost:
		// the ballot records what it held.
		alone := !g.cfg.Join && len(g.cfg.Voters) == 1
		tornAlone := alone && vote.Missing.Index == rpc.UnknownIndex
		// A single voter that has only noted a torn write cannot get entries back from anyone.
		lossRecorded := vote.Missing != (rpc.Position{}) && !tornAlone
		laterTerm := vote.Term > 1 && !g.cfg.Join
		hadEntries := vote.VoteTerm > 0 || laterTerm
		if hadEntries && !lossRecorded {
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
		// Entries were deleted from the start of the log, and no snapshot stands for them.
		return false, &LogLostError{Group: g.cfg.ID, Last: b.Last, Expected: b.First - 1}
	}
	switch {
	case !exists:
		return false, &StableError{Group: g.cfg.ID, Reason: "they are missing, but the log has entries"}
	case storage.Term(vote.Term) < lastTerm:
		// raft stores a term before any entry of that term, so the ballot is an old copy.
		reason := fmt.Sprintf("the term is %d, but the log has entries of term %d", vote.Term, lastTerm)
		return false, &StableError{Group: g.cfg.ID, Reason: reason}
	}
	return false, nil
}

// bootstrap writes entry 1 of term 1, which names the voters. hraft.BootstrapCluster writes the same, but cannot be
// repeated after a crash between its two writes. Every voter writes the same bytes.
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
		c.Servers = append(c.Servers, hraft.Server{
			Suffrage: hraft.Voter,
			ID:       hraft.ServerID(v),
			Address:  hraft.ServerAddress(v),
		})
	}
	return hraft.EncodeConfiguration(c)
}
