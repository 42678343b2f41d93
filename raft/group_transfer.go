package raft

import (
	"context"
	"fmt"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Campaign makes this replica start an election now, even if others know a leader.
// It returns before the election is decided. On the leader and on a candidate it does nothing.
//
// Errors: ErrRefused for a replica without a vote; ErrClosed.
func (g *Group) Campaign() error {
	r := g.current()
	switch {
	case r == nil:
		return ErrClosed
	case r.raft.State() == hraft.Leader:
		return nil
	case !hasVote(g.Members(), g.cfg.Server):
		return fmt.Errorf("%w: %s has no vote in group %d", ErrRefused, g.cfg.Server, g.cfg.ID)
	}
	if err := g.mayCampaign(); err != nil {
		return err
	}
	return r.trans.timeoutNow()
}

// Transfer transfers leadership to another voter. If to is "", it chooses the most up-to-date voter that answers. It
// returns when this node has lost leadership. During the transfer, proposals are refused and batches wait.
//
// Errors: ErrNotLeader; ErrNoPeer if that voter, or every other voter, does not answer;
// other errors if the voter did not take over in time. This node then still leads.
func (g *Group) Transfer(ctx context.Context, to ServerID) error {
	next, err := g.successor(ctx, to)
	if err != nil {
		return err
	}
	// Run one transfer at a time.
	for !g.transferring.CompareAndSwap(false, true) {
		if !backoff.Sleep(ctx, leaderRetry) {
			return ctx.Err()
		}
	}
	done := make(chan error, 1)
	ok := g.goBackground(func() {
		defer g.transferring.Store(false)
		// If raft shuts down, it never answers a transfer that it has not begun. So raft must not be stopped meanwhile.
		g.restartMu.Lock()
		defer g.restartMu.Unlock()
		r := g.current()
		if r == nil {
			done <- ErrClosed
			return
		}
		done <- r.raft.LeadershipTransferToServer(hraft.ServerID(next), hraft.ServerAddress(next)).Error()
	})
	if !ok {
		g.transferring.Store(false)
		return ErrClosed
	}
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("raft: transferring leadership of group %d to %s: %w", g.cfg.ID, next, err)
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// successor returns the voter to which Transfer transfers leadership. It chooses only a voter that answers, because
// raft would wait for any other, and refuse every proposal meanwhile.
func (g *Group) successor(ctx context.Context, to ServerID) (ServerID, error) {
	for {
		if !g.IsLeader() {
			return "", g.notLeader()
		}
		var best Member
		unheard := false // a new leader has not heard from all other voters yet
		for _, m := range g.Members() {
			wanted := to == "" || m.Server == to
			better := best.Server == "" || m.Matched > best.Matched
			switch {
			case !m.Voter || m.Server == g.cfg.Server || !wanted:
				// The server is not a candidate for the transfer.
			case g.isResponsive(m) && better:
				best = m
			case m.Contact.IsZero():
				// The voter has not answered this leader yet, but may do so in a moment.
				unheard = true
			}
		}
		switch {
		case best.Server != "":
			return best.Server, nil
		case !unheard || g.ledFor() > g.cfg.HeartbeatTimeout:
			// Waiting will not help: each voter has either fallen silent or had a whole timeout for its first answer.
			return "", rpc.NewPeerError(g.cfg.ID, to, ErrNoPeer)
		}
		if !backoff.Sleep(ctx, leaderRetry) {
			return "", ctx.Err()
		}
	}
}

// ledFor returns how long this node has led.
func (g *Group) ledFor() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.leadsChangedAt)
}
