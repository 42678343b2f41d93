package admin

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/api"
	"github.com/tidewire/tidewire/broker/internal/external"
	"github.com/tidewire/tidewire/broker/internal/scope"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// PauseConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) PauseConsumer(ctx context.Context, r *adminv1.PauseConsumerRequest) (*adminv1.PauseConsumerResponse, error) {
	until := int64(wire.PausedUntilResumed)
	if r.Duration != nil {
		if r.Duration.AsDuration() <= 0 {
			return nil, badField("duration", "must be above 0")
		}
		until = time.Now().Add(r.Duration.AsDuration()).UnixMilli()
	}
	all, found, err := s.findOne(ctx, r.Consumer, r.Stream)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(found, func(c api.ConsumerState) bool { return c.Readers }) {
		return nil, external.CannotPause(r.Consumer)
	}
	change := api.ConsumerChange{Name: r.Consumer, PauseUntil: &until, Check: true}
	if _, err := changeAll(ctx, all, change, found); err != nil {
		return nil, err
	}
	if found, err = s.complete(ctx, found); err != nil { // a join would create the missing parts without the pause
		return nil, err
	}
	if err := s.setPause(ctx, all, found, until); err != nil {
		return nil, err
	}
	return &adminv1.PauseConsumerResponse{PausedUntil: timestamppb.New(time.UnixMilli(until))}, nil
}

// ResumeConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) ResumeConsumer(ctx context.Context, r *adminv1.ResumeConsumerRequest) (*adminv1.ResumeConsumerResponse, error) {
	all, found, err := s.findOne(ctx, r.Consumer, r.Stream)
	paused := slices.ContainsFunc(found, func(c api.ConsumerState) bool { return c.PausedUntil != 0 })
	if err == nil && paused {
		err = s.setPause(ctx, all, found, 0)
	}
	if err != nil {
		return nil, err
	}
	return &adminv1.ResumeConsumerResponse{WasPaused: paused}, nil
}

// setPause pauses a consumer until a time, or resumes it with 0. A member that joins another stream meanwhile copies the
// old value there. A second pass, over all streams that the filters match, waits for such joins and corrects them.
func (s *Server) setPause(ctx context.Context, all Consumers, found []api.ConsumerState, until int64) error {
	change := api.ConsumerChange{Name: found[0].Name, PauseUntil: &until}
	if _, err := changeAll(ctx, all, change, found); err != nil {
		return err
	}
	partitions := 0
	for _, st := range s.node.State().Living() {
		if scope.Reaches(found[0].Config.Filters, st) {
			change.Streams, partitions = append(change.Streams, st.ID), partitions+len(st.Partitions)
		}
	}
	if partitions == len(found) {
		return nil
	}
	_, err := changeAll(ctx, all, change, found)
	return err
}
