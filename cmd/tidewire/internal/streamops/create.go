package streamops

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Settings are those of a new stream that the native protocol cannot set, as far as the user has given them.
type Settings map[streamsettings.Setting]uint64

// Create creates a stream with the further settings. It never changes an existing stream: if that has the same
// configuration, it is no error. what is "stream" or "KV bucket".
func Create(
	ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, more Settings, what string,
) (j StreamJSON, st client.Stream, existed bool, err error) {
	if truncated := cfg.MaxAge.Truncate(time.Millisecond); truncated != cfg.MaxAge { // nodes store whole milliseconds
		cfg.MaxAge = max(truncated, truncated+time.Millisecond) // the sum may overflow
	}
	if len(more) == 0 || cfg.Partitions > wire.MaxPartitions { // create refuses so many
		return create(ctx, cn, cl, cfg, more, what)
	}
	made, err := createWithSettings(ctx, cn, cl, cfg, more, what)
	if err != nil {
		return j, st, false, adviseReplicas(err, cfg)
	}
	if made == nil {
		return create(ctx, cn, cl, cfg, more, what) // it compares the existing stream
	}
	st, err = cl.Stream(ctx, cfg.Name)
	if err == nil {
		j = ToJSON(&st)
	} else { // this node lags, and create changes nothing
		j, st, _, err = create(ctx, cn, cl, cfg, more, what)
	}
	j.SetSettings(made)
	j.SetTiering(made)
	return j, st, false, err
}

// toAdmin returns the stream that cfg and more describe.
func toAdmin(cfg *client.StreamConfig, more Settings) *adminv1.Stream {
	s := new(adminv1.Stream)
	for setting, value := range more {
		setting.Set(s, value)
	}
	s.Name = cfg.Name
	s.Subjects = cfg.Subjects
	s.KeepLatest = uint32(cfg.KeepLatest)
	s.Partitions = uint32(cfg.Partitions)
	s.Replicas = uint32(cfg.Replicas)
	s.Retention = &adminv1.Retention{MaxAge: durationpb.New(cfg.MaxAge), MaxBytes: cfg.MaxBytes, MaxRecords: cfg.MaxRecords}
	return s
}

// createWithSettings creates a stream and its further settings in one step, so that it never exists without them. It
// returns nil if the stream exists.
func createWithSettings(
	ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, more Settings, what string,
) (made *adminv1.Stream, err error) {
	if _, err := cl.Stream(ctx, cfg.Name); err == nil {
		return nil, nil
	}
	want := toAdmin(cfg, more)
	err = cn.Admin(ctx,
		what+" "+cfg.Name+" was not created", func(ctx context.Context, s adminv1.StreamServiceClient) error {
			got, err := s.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: want})
			made = got.GetStream()
			if cli.HasCode(err, wire.CodeStreamExists) { // create compares it
				return nil
			}
			return err
		})
	return made, err
}

// create creates a stream over the native protocol, which cannot set more. If the stream exists, it compares it with
// cfg and more instead.
func create(
	ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, more Settings, what string,
) (j StreamJSON, st client.Stream, existed bool, err error) {
	_, missing := cl.Stream(ctx, cfg.Name)
	st, err = cl.CreateStream(ctx, *cfg)
	if errors.Is(err, client.ErrUnknownOutcome) { // for example, the node was cut off meanwhile
		if _, gone := cl.Stream(ctx, cfg.Name); errors.Is(gone, client.ErrUnknownStream) {
			st, err = cl.CreateStream(ctx, *cfg)
		}
	}
	j = ToJSON(&st)
	existed = missing == nil
	j.KeepLatest = uint32(cfg.KeepLatest)
	if errors.Is(err, client.ErrStreamExists) {
		if there, showErr := cl.Stream(ctx, cfg.Name); showErr == nil {
			j, err = compare(ctx, cn, &there, cfg, more, what)
			return j, there, true, err
		}
	}
	// The stream that createWithSettings has seen was deleted meanwhile, and this one may lack the settings.
	if err == nil && len(more) > 0 {
		j, err = compare(ctx, cn, &st, cfg, more, what)
		return j, st, existed, err
	}
	if err != nil {
		p := &problem.Error{
			ID:   explain.StreamRequest,
			What: what + " " + cfg.Name + " was not created",
			Err:  cn.Blamed(err),
		}
		_, refused := errors.AsType[*client.Error](err)
		interrupted := !refused && ctx.Err() != nil
		if errors.Is(err, client.ErrUnknownOutcome) || interrupted {
			p.What = what + " " + cfg.Name + " may or may not have been created"
		}
		err = adviseReplicas(p, cfg)
	}
	return j, st, existed, err
}

// adviseReplicas adds what to do if a creation has failed because the cluster has too few nodes.
func adviseReplicas(err error, cfg *client.StreamConfig) error {
	p, ok := errors.AsType[*problem.Error](err)
	unsupported := ok && (errors.Is(p, client.ErrUnsupported) || p.ID == explain.Wire(uint16(wire.CodeUnsupported)))
	if unsupported && cfg.Replicas > 1 {
		p.Todo = "give fewer --replicas, or add nodes to the cluster; `tidewire cluster status` shows the nodes"
	}
	return err
}
