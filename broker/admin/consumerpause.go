package admin

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/external"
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
	if slices.ContainsFunc(found, func(c ConsumerState) bool { return c.Readers }) {
		return nil, external.CannotPause(r.Consumer)
	}
	change := ConsumerChange{Name: r.Consumer, PauseUntil: &until, Check: true}
	if _, err := changeAll(ctx, all, change, found); err != nil {
		return nil, err
	}
	if found, err = s.complete(ctx, found); err != nil { // a join would create the missing parts without the pause
		return nil, err
	}
	change.Check = false
	if _, err := changeAll(ctx, all, change, found); err != nil {
		return nil, err
	}
	return &adminv1.PauseConsumerResponse{PausedUntil: timestamppb.New(time.UnixMilli(until))}, nil
}

// ResumeConsumer implements adminv1.ConsumerAdminServiceServer.
func (s *Server) ResumeConsumer(ctx context.Context, r *adminv1.ResumeConsumerRequest) (*adminv1.ResumeConsumerResponse, error) {
	all, found, err := s.findOne(ctx, r.Consumer, r.Stream)
	paused := slices.ContainsFunc(found, func(c ConsumerState) bool { return c.PausedUntil != 0 })
	if err == nil && paused {
		_, err = changeAll(ctx, all, ConsumerChange{Name: r.Consumer, PauseUntil: new(int64)}, found)
	}
	if err != nil {
		return nil, err
	}
	return &adminv1.ResumeConsumerResponse{WasPaused: paused}, nil
}
