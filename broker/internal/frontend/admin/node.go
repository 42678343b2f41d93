package admin

import (
	"context"
	"runtime"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// GetNode implements adminv1.NodeServiceServer.
func (s *Server) GetNode(context.Context, *adminv1.GetNodeRequest) (*adminv1.GetNodeResponse, error) {
	id := s.env.Identity
	space := s.disk.State()
	return &adminv1.GetNodeResponse{Node: &adminv1.Node{
		Id:          id.Node,
		Incarnation: id.Incarnation,
		ClusterId:   id.ClusterHex,
		Version:     s.env.Built,
		GoVersion:   runtime.Version(),
		Platform:    runtime.GOOS + "/" + runtime.GOARCH,
		StartTime:   timestamppb.New(s.began),
		Uptime:      durationpb.New(time.Since(s.began)),
		Draining:    s.draining.Load(),
		Addresses:   []string{s.env.Bound.String()},
		Connections: uint64(max(s.env.Connections.Load(), 0)),
		Streams:     uint64(len(s.state().Living())),
		Partitions:  uint64(len(s.replicas.Partitions.All())),
		Disk:        &adminv1.Disk{TotalBytes: uint64(space.Total), FreeBytes: uint64(space.Free)},
		Limits:      limitsOf(s.env.Config()),
	}}, nil
}

func limitsOf(cfg *env.Config) []*adminv1.Limit {
	return []*adminv1.Limit{
		{Name: "max_connections", Value: int64(cfg.MaxConnections), Unit: "count"},
		{Name: "max_partitions", Value: int64(env.MaxPartitions(cfg)), Unit: "count"},
		{Name: "max_requests", Value: int64(cfg.MaxRequests), Unit: "count"},
		{Name: "max_conversations", Value: int64(cfg.MaxConversations), Unit: "count"},
		{Name: "max_cursors", Value: int64(cfg.MaxCursors), Unit: "count"},
		{Name: "publish_memory", Value: cfg.PublishMemory, Unit: "bytes"},
		{Name: "hot_memory", Value: cfg.HotMemory, Unit: "bytes"},
		{Name: "outbound_memory", Value: cfg.OutboundMemory, Unit: "bytes"},
		{Name: "inbound_memory", Value: cfg.InboundMemory, Unit: "bytes"},
		{Name: "in_flight_bytes", Value: cfg.InFlightBytes, Unit: "bytes"},
		{Name: "credit", Value: cfg.Credit, Unit: "bytes"},
		{Name: "idle_timeout", Value: cfg.IdleTimeout.Milliseconds(), Unit: "ms"},
		{Name: "delete_grace", Value: cfg.DeleteGrace.Milliseconds(), Unit: "ms"},
	}
}

// settings returns the source of the node's configuration, or an error if the node has none.
func (s *Server) settings() (api.Settings, error) {
	from := s.recorder.Settings()
	if from == nil {
		return nil, &failure{
			id:      explain.NoSettings,
			reason:  "NO_SETTINGS",
			code:    codes.FailedPrecondition,
			message: "this node was started without a configuration to show or reload: start it with `tidewire server`",
		}
	}
	return from, nil
}

// GetConfig implements adminv1.ConfigServiceServer.
func (s *Server) GetConfig(_ context.Context, r *adminv1.GetConfigRequest) (*adminv1.GetConfigResponse, error) {
	from, err := s.settings()
	if err != nil {
		return nil, err
	}
	out := &adminv1.GetConfigResponse{}
	for _, c := range from.Settings() {
		if !strings.HasPrefix(c.Key, r.KeyPrefix) {
			continue
		}
		if c.Secret { // the source should have left these out
			c.Value, c.Default = "", ""
		}
		out.Settings = append(out.Settings, &adminv1.Setting{
			Key:          c.Key,
			Value:        c.Value,
			Origin:       c.Origin,
			DefaultValue: c.Default,
			Doc:          c.Doc,
			Reloadable:   c.Reloadable,
			Secret:       c.Secret,
		})
	}
	return out, nil
}

// ReloadConfig implements adminv1.ConfigServiceServer.
func (s *Server) ReloadConfig(ctx context.Context, _ *adminv1.ReloadConfigRequest) (*adminv1.ReloadConfigResponse, error) {
	from, err := s.settings()
	if err != nil {
		return nil, err
	}
	changed, restart, err := from.Reload(ctx)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil {
		return nil, &failure{
			id:      explain.BadSettings,
			reason:  "BAD_SETTINGS",
			code:    codes.FailedPrecondition,
			message: "no setting was changed: " + err.Error(),
		}
	}
	return &adminv1.ReloadConfigResponse{Changed: changed, RestartNeeded: restart}, nil
}
