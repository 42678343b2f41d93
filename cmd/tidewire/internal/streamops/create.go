package streamops

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Settings are those of a new stream that the native protocol cannot set. The zero value has none.
type Settings struct {
	Values *adminv1.Stream
	Paths  []string // of the update mask
	Flags  []string // with which the user has given them
}

// Create creates a stream, and gives it the further settings. If it existed and has the same configuration, that is no
// error. what is "stream" or "KV bucket".
func Create(ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, more Settings, what string) (j StreamJSON, st client.Stream, existed bool, err error) {
	if err := checkRecordLimit(ctx, cn, cfg, more.Values.GetMaxRecordBytes(), what); err != nil {
		return j, st, false, err
	}
	if j, st, existed, err = create(ctx, cn, cl, cfg, what); err != nil || len(more.Paths) == 0 {
		return j, st, existed, err
	}
	more.Values.Name = j.Name
	failed := what + " " + j.Name + " exists, but does not have this " + strings.Join(more.Flags, " and ")
	err = cn.Admin(ctx, failed, func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.UpdateStream(ctx, &adminv1.UpdateStreamRequest{Stream: more.Values, UpdateMask: &fieldmaskpb.FieldMask{Paths: more.Paths}})
		j.SetSettings(got.GetStream())
		j.SetTiering(got.GetStream())
		return err
	})
	return j, st, existed, err
}

// checkRecordLimit returns an error if the cluster is too old for max_record_bytes, so that it gets no stream without it.
func checkRecordLimit(ctx context.Context, cn *cli.Connection, cfg *client.StreamConfig, limit uint32, what string) error {
	if limit == 0 {
		return nil
	}
	return cn.Admin(ctx, what+" "+cfg.Name+" was not created", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.CreateStream(ctx, &adminv1.CreateStreamRequest{ValidateOnly: true,
			Stream: &adminv1.Stream{Name: cfg.Name, Subjects: cfg.Subjects, Replicas: uint32(cfg.Replicas), MaxRecordBytes: limit}})
		switch {
		case err == nil && got.Stream.MaxRecordBytes != limit: // an older node ignores the field
			return status.Error(codes.FailedPrecondition, "the node is too old for --max-record-bytes: upgrade the cluster, and run `tidewire cluster upgrade`")
		case cli.HasCode(err, wire.CodeStreamExists): // create compares it
			return nil
		}
		return err
	})
}

func create(ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, what string) (j StreamJSON, st client.Stream, existed bool, err error) {
	_, missing := cl.Stream(ctx, cfg.Name)
	st, err = cl.CreateStream(ctx, *cfg)
	if errors.Is(err, client.ErrUnknownOutcome) { // for example, the node was cut off meanwhile
		if _, gone := cl.Stream(ctx, cfg.Name); errors.Is(gone, client.ErrUnknownStream) {
			st, err = cl.CreateStream(ctx, *cfg)
		}
	}
	j, existed = ToJSON(&st), missing == nil
	j.KeepLatest = uint32(cfg.KeepLatest)
	if errors.Is(err, client.ErrStreamExists) {
		if there, showErr := cl.Stream(ctx, cfg.Name); showErr == nil {
			j, existed = ToJSON(&there), true
			AddDetails(ctx, cn, &j)
			if differs := differences(cfg, &there, j.KeepLatest); len(differs) > 0 {
				return j, st, true, &problem.Error{ID: explain.Wire(21), What: what + " " + cfg.Name + " was not created",
					Err: cli.Concerning(fmt.Errorf("a stream of that name exists with another configuration: %s", strings.Join(differs, "; ")),
						wire.About{Stream: cfg.Name}),
					Todo: "choose another name, or see the existing stream with `tidewire stream show " + cfg.Name + "`"}
			}
			return j, there, true, nil
		}
	}
	if err != nil {
		p := &problem.Error{ID: explain.StreamRequest, What: what + " " + cfg.Name + " was not created", Err: cn.Blamed(err)}
		if _, refused := errors.AsType[*client.Error](err); errors.Is(err, client.ErrUnknownOutcome) || !refused && ctx.Err() != nil {
			p.What = what + " " + cfg.Name + " may or may not have been created"
		}
		if errors.Is(err, client.ErrUnsupported) && cfg.Replicas > 1 {
			p.Todo = "give fewer --replicas, or add nodes to the cluster; `tidewire cluster status` shows the nodes"
		}
		err = p
	}
	return j, st, existed, err
}

// differences lists how the existing stream st differs from cfg. latest is how many of the newest records of each key it keeps.
func differences(cfg *client.StreamConfig, st *client.Stream, latest uint32) []string {
	var out []string
	differ := func(what, has, wanted string) {
		if has != wanted {
			out = append(out, fmt.Sprintf("it %s %s, not %s", what, has, wanted))
		}
	}
	subjects := cfg.Subjects
	if len(subjects) == 0 {
		subjects = []string{cfg.Name, cfg.Name + ".>"}
	}
	differ("captures", strings.Join(st.Subjects, " and "), strings.Join(subjects, " and "))
	differ("has", prose.Plural(len(st.Partitions), "partition"), prose.Plural(cfg.Partitions, "partition"))
	if cfg.Replicas != 0 {
		differ("has", prose.Plural(st.Replicas, "replica"), prose.Plural(cfg.Replicas, "replica"))
	}
	wanted := client.Stream{MaxAge: cfg.MaxAge, MaxBytes: cfg.MaxBytes, MaxRecords: cfg.MaxRecords}
	differ("keeps", KeepsOf(st, latest, false), KeepsOf(&wanted, uint32(cfg.KeepLatest), false))
	return out
}
