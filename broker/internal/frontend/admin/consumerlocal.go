package admin

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file changes local consumers, which only their partitions store; see consume/define/local.go.

// updateLocal is UpdateConsumer for a local consumer with these sorted states.
func (s *Server) updateLocal(ctx context.Context, q *wire.Consume, found []api.ConsumerState, newFilters bool) error {
	var streams []*catalog.Stream
	for i := range found {
		streams = append(streams, found[i].Stream)
	}
	streams = slices.Compact(streams)
	if newFilters {
		if _, err := s.streamsFor(ctx, q); err != nil {
			return err
		}
		if !slices.ContainsFunc(streams, func(st *catalog.Stream) bool { return scope.Reaches(q.Config.Filters, st) }) {
			return errOtherStreams
		}
	}
	return s.as(ctx).DeclareConsumer(ctx, streams, q, scope.ToUpdate)
}

// pauseLocal is setPause for a local consumer. It first asks the leaders, because a Kafka group cannot be paused.
func (s *Server) pauseLocal(ctx context.Context, found []api.ConsumerState, until int64) error {
	change := api.ConsumerChange{Name: found[0].Name, PauseUntil: &until}
	if until != 0 {
		check := change
		check.Check = true
		if _, err := s.changeAll(ctx, check, found); err != nil {
			return err
		}
	}
	_, err := s.changeAll(ctx, change, found)
	return err
}
