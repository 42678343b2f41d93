package admin

import (
	"context"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file changes local consumers. The catalog does not define these: only their partitions store them. See
// consume/define/local.go.

// updateLocal changes the settings of a local consumer. found has its partition states, sorted.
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
			return errFiltersMatchOtherStreams
		}
	}
	return s.engineFor(ctx).DeclareConsumer(ctx, streams, q, scope.ToUpdate)
}

// pauseLocal pauses a local consumer until a time in Unix milliseconds, or resumes it if until is 0. Before a pause, it
// lets the leaders check the change, because a Kafka group cannot be paused.
func (s *Server) pauseLocal(ctx context.Context, found []api.ConsumerState, until int64) error {
	change := api.ConsumerChange{Name: found[0].Name, PauseUntil: &until}
	if until != 0 {
		check := change
		check.Check = true
		if _, err := s.changeInPartitions(ctx, check, found); err != nil {
			return err
		}
	}
	_, err := s.changeInPartitions(ctx, change, found)
	return err
}
