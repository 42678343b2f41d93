package raft

import (
	"context"
	"errors"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// Confirm returns when this replica has applied everything that was acknowledged before the call. It works on any
// replica, and writes nothing (group_readindex.go). While no leader can be reached, Confirm waits until ctx ends or the
// replica is cut off.
//
// Errors: that of ctx, together with the reason why the leader could not answer; ErrNotLeader; ErrClosed; ErrFailed.
func (g *Group) Confirm(ctx context.Context) error {
	return g.confirm(ctx, &rpc.ReadIndexRequest{}, g.CutOff, g.RefusesRecords)
}

// ConfirmProposals waits as Confirm does, and also for the entries that the leader has not committed yet. Unlike
// Confirm, it makes the leader append an entry.
func (g *Group) ConfirmProposals(ctx context.Context) error {
	return g.confirm(ctx, &rpc.ConfirmRequest{}, g.CutOff, g.RefusesRecords)
}

func never() bool { return false }

// confirm sends the leader a request for an index, and waits until this replica has applied that much. It stops waiting
// for a leader when noLeader returns true, and for entries when noEntries does.
func (g *Group) confirm(ctx context.Context, request any, noLeader, noEntries func() bool) error {
	g.expectReaders()
	var answer rpc.ConfirmResponse
	shouldRetry := func(err error) bool {
		causedByCtx := ctx.Err() != nil && errors.Is(err, ctx.Err()) // Retry adds ctx.Err() to other errors
		return g.ctx.Err() == nil && !causedByCtx
	}
	err := g.atLeader(ctx, shouldRetry, noLeader, func(ctx context.Context, leader ServerID) (err error) {
		if leader == g.cfg.Server {
			answer.Applied, err = g.confirmHere(ctx, request)
			return err
		}
		return g.call(ctx, leader, request, &answer, nil)
	})
	if err != nil {
		if g.ctx.Err() != nil {
			return context.Cause(g.ctx)
		}
		return err
	}
	return g.waitApplied(ctx, answer.Applied, noEntries)
}

// confirmHere answers an *rpc.ReadIndexRequest or an *rpc.ConfirmRequest on the leader.
func (g *Group) confirmHere(ctx context.Context, request any) (storage.Index, error) {
	if _, isReadIndex := request.(*rpc.ReadIndexRequest); isReadIndex {
		return g.readIndex(ctx)
	}
	err := g.Barrier(ctx)
	return g.Applied(), err
}
