package raft

import (
	"context"
	"fmt"
	"time"

	"github.com/tidewire/tidewire/internal/pacing/atleader"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// Forward sends request to GroupConfig.Forwarded on the leader, which may be this node, and returns its error. While no
// leader can be reached, it waits until ctx ends or the replica is cut off. The caller must not change request until
// Forward returns.
//
// Errors: those of Forwarded, as Transport.Call returns them; ErrUnknownOutcome if the connection was lost or the
// leader was deposed after the request was sent; ErrNotLeader, alone or together with the error of ctx; ErrClosed;
// ErrFailed.
func (g *Group) Forward(ctx context.Context, request []byte) error {
	return g.atLeader(ctx, atleader.NotTaken, g.CutOff, func(ctx context.Context, leader ServerID) error {
		if leader == g.cfg.Server {
			return g.forwardHere(ctx, request)
		}
		return g.call(ctx, leader, &rpc.ForwardRequest{Data: request}, &rpc.ForwardResponse{}, nil)
	})
}

// forwardHere handles Forward on the leader.
func (g *Group) forwardHere(ctx context.Context, request []byte) error {
	switch {
	case g.cfg.Forwarded == nil:
		return fmt.Errorf("%w: group %d takes no forwarded requests", ErrRefused, g.cfg.ID)
	case !g.IsLeader():
		return g.notLeader()
	}
	return g.cfg.Forwarded(ctx, request)
}

// SetCutOff tells the group whether this replica is cut off: it gets nothing from a leader, and that will not change
// soon. While it is, Confirm and Forward do not wait for a leader.
func (g *Group) SetCutOff(cutOff bool) { g.cutOff.Store(cutOff) }

// CutOff returns what SetCutOff has set last.
func (g *Group) CutOff() bool { return g.cutOff.Load() }

// leaderRetry is the pause before a step that needs a leader, or an answer to the leader, is tried again.
const leaderRetry = 20 * time.Millisecond

// atLeader calls ask with the name of the leader. It repeats that until ask succeeds, or fails with an error for which
// again returns false. If giveUp returns true, atLeader returns a *NotLeaderError instead of repeating.
func (g *Group) atLeader(
	ctx context.Context, again func(error) bool, giveUp func() bool, ask func(context.Context, ServerID) error,
) error {
	current := func(context.Context) ServerID { return g.Leader() }
	return atleader.Retry(ctx, func() (bool, error) {
		err := error(&NotLeaderError{Group: g.cfg.ID})
		if leader := g.Leader(); leader != "" {
			err = atleader.Await(ctx, leader, again, current, func(ctx context.Context) error { return ask(ctx, leader) })
		}
		switch {
		case err == nil || !again(err):
			return false, err
		case giveUp():
			return false, &NotLeaderError{Group: g.cfg.ID}
		case g.ctx.Err() != nil:
			return false, context.Cause(g.ctx)
		}
		return true, err
	})
}
