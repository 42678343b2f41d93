package streamops

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/internal/streamsettings"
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
	if whole := cfg.MaxAge.Truncate(time.Millisecond); whole != cfg.MaxAge { // nodes store whole milliseconds
		cfg.MaxAge = max(whole, whole+time.Millisecond) // the sum may overflow
	}
	var made *adminv1.Stream
	if len(more.Paths) > 0 && cfg.Partitions <= wire.MaxPartitions { // create refuses more
		if made, err = createWhole(ctx, cn, cl, cfg, more, what); err != nil {
			return j, st, false, adviseReplicas(err, cfg)
		}
	}
	if made != nil {
		if st, err = cl.Stream(ctx, cfg.Name); err == nil { // else this node lags, and the steps below change nothing
			j = ToJSON(&st)
			j.SetSettings(made)
			j.SetTiering(made)
			return j, st, false, nil
		}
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

// createWhole creates a stream and its further settings in one step, so that it never exists without them. It returns nil
// if the stream exists.
func createWhole(ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, more Settings, what string) (made *adminv1.Stream, err error) {
	if _, err := cl.Stream(ctx, cfg.Name); err == nil {
		return nil, nil
	}
	want := proto.CloneOf(more.Values)
	want.Name, want.Subjects, want.KeepLatest = cfg.Name, cfg.Subjects, uint32(cfg.KeepLatest)
	want.Partitions, want.Replicas = uint32(cfg.Partitions), uint32(cfg.Replicas)
	want.Retention = &adminv1.Retention{MaxAge: durationpb.New(cfg.MaxAge), MaxBytes: cfg.MaxBytes, MaxRecords: cfg.MaxRecords}
	err = cn.Admin(ctx, what+" "+cfg.Name+" was not created", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: want, ValidateOnly: true})
		if err == nil {
			for _, setting := range streamsettings.All { // an older node ignores a field that it does not know
				if setting.Get(more.Values) != 0 && setting.Get(got.Stream) == 0 {
					return status.Errorf(codes.FailedPrecondition, "the node is too old for --%s: upgrade the cluster, and run `tidewire cluster upgrade`", setting.Flag())
				}
			}
			got, err = s.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: want})
		}
		if made = got.GetStream(); cli.HasCode(err, wire.CodeStreamExists) { // create compares it
			return nil
		}
		return err
	})
	return made, err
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
