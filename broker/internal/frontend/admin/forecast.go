package admin

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// GetForecast implements adminv1.NodeServiceServer. It leaves out what the caller may not see.
func (s *Server) GetForecast(ctx context.Context, _ *adminv1.GetForecastRequest) (*adminv1.GetForecastResponse, error) {
	return s.ShowForecast(ctx, s.observer.Forecast())
}

// ShowForecast answers as GetForecast does, but with a forecast of any node. latest may be nil, and is not changed.
func (s *Server) ShowForecast(ctx context.Context, latest *adminv1.Forecast) (*adminv1.GetForecastResponse, error) {
	if latest == nil {
		return &adminv1.GetForecastResponse{Forecast: &adminv1.Forecast{
			Node:   s.env.Identity.Node,
			Stored: &adminv1.RateForecast{Reason: outlook.JustStarted},
		}}, nil
	}
	out := proto.CloneOf(latest)
	v := s.viewerOf(ctx)
	out.Disk = v.diskForecast(out.Disk)
	out.Consumers = filter(out.Consumers, v.seesForecast)
	return &adminv1.GetForecastResponse{Forecast: out}, nil
}

// GetClusterForecast implements adminv1.ForecastServiceServer.
func (s *Server) GetClusterForecast(
	ctx context.Context, r *adminv1.GetClusterForecastRequest,
) (*adminv1.GetClusterForecastResponse, error) {
	all := s.observer.Outlook(ctx)
	v := s.viewerOf(ctx)
	out, err := all.Answer(ctx, r.Assumptions, v.hides, v.seesForecast)
	if wrong, ok := errors.AsType[outlook.AssumptionError](err); ok {
		return nil, badField("assumptions", "%s", wrong)
	}
	return out, err
}
