package raft

import (
	"fmt"
	"sync"
	"sync/atomic"

	hraft "github.com/hashicorp/raft"
	"go.uber.org/zap"

	"github.com/tidewire/tidewire/raft/internal/ballots"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// run is one instance of hashicorp/raft, with the goroutines that belong to it.
type run struct {
	raft     *hraft.Raft
	trans    *transport
	resolver *resolver
	notify   chan bool // raft sends each gain and loss of leadership, and waits until it is received
	barriers chan barrierResult
	stop     chan struct{} // closed when raft has shut down
	done     sync.WaitGroup

	// These fields serve a replica in doubt (group_doubt.go).
	resolvingDoubt  atomic.Bool                  // resolveDoubt is at work
	longest         atomic.Pointer[rpc.Position] // the end of the longest log of all replicas; nil until compareEnds knows it
	formerLeaderEnd atomic.Pointer[rpc.Position] // the end of the former leader's log; nil until askFormerLeader knows it

	led ledEnd // the last entry that this run has written as the leader

	closing bool // guarded by Group.mu; the run accepts no more futures
}

// start starts a run, at once or after a repair of the log. The caller holds restartMu.
func (g *Group) start() error {
	boot, hole, err := g.replayAtStart()
	if err != nil {
		return fmt.Errorf("raft: replaying the log of group %d: %w", g.cfg.ID, err)
	}
	if hole {
		// closeHoles calls start again once the log is repaired.
		g.offline.Store(true)
		g.goBackground(g.closeHoles)
		return nil
	}
	g.doubts.forget()
	if err := g.logs.open(); err != nil {
		return err
	}
	g.reportedDamage.Store(0)
	g.snaps.boot.Store(boot)
	r := &run{
		notify:   make(chan bool),
		barriers: make(chan barrierResult),
		stop:     make(chan struct{}),
	}
	r.resolver = newResolver(&transferWatch{run: r})
	r.trans = newTransport(g, func() { g.snaps.boot.Store(nil) })
	r.raft, err = g.newRaft(r)
	if err != nil {
		return err
	}
	if err := g.Failed(); err != nil {
		r.raft.Shutdown().Error()
		return err
	}
	servers := r.raft.GetConfiguration().Configuration()
	g.setMembers(servers)
	g.mu.Lock()
	g.run = r
	g.mu.Unlock()
	r.done.Go(func() { g.followLeadership(r) })
	g.offline.Store(false)
	g.resolveDoubt(r)
	if onlyVoter(servers, g.cfg.Server) && g.mayCampaign() == nil {
		if err := r.trans.timeoutNow(); err != nil {
			g.logger.Warn("the only voter starts its election only after a timeout", zap.Error(err))
		}
	}
	return nil
}

// newRaft starts raft. raft panics if it cannot read the log. newRaft returns that panic as an error, so that other
// groups continue.
func (g *Group) newRaft(r *run) (raft *hraft.Raft, err error) {
	defer func() {
		if p := recover(); p != nil {
			if cause, ok := p.(error); ok {
				err = fmt.Errorf("raft: starting group %d: %w", g.cfg.ID, cause)
			} else {
				err = fmt.Errorf("raft: starting group %d: %v", g.cfg.ID, p)
			}
		}
	}()
	conf := g.cfg.raftConfig(r.notify, g.single.Load())
	stable := guardedStable{Stable: g.cfg.Stable, group: g}
	return hraft.NewRaft(conf, g.fsm, g.logs, stable, g.snaps, r.trans)
}

// halt ends a run. It accepts no new futures, waits until raft has resolved all others, shuts down raft and waits for
// the goroutines. The order matters, because raft never resolves futures that it still holds when it shuts down (see
// resolver).
func (g *Group) halt(r *run) {
	g.mu.Lock()
	r.closing = true
	g.mu.Unlock()
	r.resolver.drain()
	r.trans.close()
	r.raft.Shutdown().Error()
	close(r.stop)
	r.resolver.close()
	r.done.Wait()
	g.members.Store(new(r.raft.GetConfiguration().Configuration()))
	g.mu.Lock()
	g.run = nil
	g.mu.Unlock()
}

// restart replaces the instance of raft, if only a new one solves a problem (hashicorp/raft #696).
func (g *Group) restart(r *run) {
	g.restartMu.Lock()
	defer g.restartMu.Unlock()
	if g.current() != r || g.Failed() != nil {
		return
	}
	g.halt(r)
	if err := g.start(); err != nil {
		g.fail(fmt.Errorf("raft: restarting group %d: %w", g.cfg.ID, err))
	}
}

// guardedStable ends the group if term or vote cannot be stored.
type guardedStable struct {
	*Stable
	group *Group
}

// SetUint64 stores a term. If the current term cannot be stored, raft panics, and the process would
// end without its own exit code. So SetUint64 reports success in that case. That is safe, because a
// failed group sends nothing (transport.call, Deliver) and stores no entry (StoreLogs) and no vote.
func (s guardedStable) SetUint64(key []byte, v uint64) error {
	err := s.group.Failed()
	if err == nil {
		err = s.group.storeBallot(func() error { return s.Stable.SetUint64(key, v) })
		if err == nil {
			return nil
		}
		s.group.fail(err)
	}
	if string(key) == ballots.KeyCurrentTerm {
		return nil
	}
	return err
}

// Set stores a vote. It refuses a vote for this server while the replica is in doubt. A replica that believes that it
// is the only voter sends no requests, so this is the only place that can keep it from electing itself.
func (s guardedStable) Set(key, value []byte) error {
	if err := s.group.Failed(); err != nil {
		return err
	}
	if err := s.group.mayCampaign(); err != nil && ServerID(value) == s.group.cfg.Server {
		return err
	}
	err := s.group.storeBallot(func() error { return s.Stable.Set(key, value) })
	if err != nil {
		s.group.fail(err)
	}
	return err
}
