package admin

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/consume/external"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// PauseConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) PauseConsumer(
	ctx context.Context, r *adminv1.PauseConsumerRequest,
) (*adminv1.PauseConsumerResponse, error) {
	until := int64(wire.PausedUntilResumed)
	if r.Duration != nil {
		if r.Duration.AsDuration() <= 0 {
			return nil, badField("duration", "must be above 0")
		}
		until = time.Now().Add(r.Duration.AsDuration()).UnixMilli()
	}
	n, err := s.findOne(ctx, r.Consumer, r.Stream)
	if err != nil {
		return nil, err
	}
	if n.hasKafkaMembers() {
		return nil, external.CannotPause(r.Consumer)
	}
	if err := s.setPause(ctx, n, until); err != nil {
		return nil, err
	}
	return &adminv1.PauseConsumerResponse{PausedUntil: timestamppb.New(time.UnixMilli(until))}, nil
}

// ResumeConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) ResumeConsumer(
	ctx context.Context, r *adminv1.ResumeConsumerRequest,
) (*adminv1.ResumeConsumerResponse, error) {
	n, err := s.findOne(ctx, r.Consumer, r.Stream)
	paused := err == nil && n.describe(withoutPartitions).PausedUntil != nil
	if paused {
		err = s.setPause(ctx, n, 0)
	}
	if err != nil {
		return nil, err
	}
	return &adminv1.ResumeConsumerResponse{WasPaused: paused}, nil
}

// setPause pauses a consumer until a time in Unix milliseconds, or resumes it if until is 0.
func (s *Server) setPause(ctx context.Context, n *consumerSet, until int64) error {
	if len(n.defined) == 0 {
		return s.pauseLocal(ctx, n.states, until)
	}
	_, err := s.changeSet(ctx, n, api.ConsumerChange{Name: n.name, PauseUntil: &until})
	return err
}
