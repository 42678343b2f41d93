package streamops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/internal/streamsettings"
	"github.com/tidewire/tidewire/internal/units"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// Settings are those of a new stream that the native protocol cannot set, as far as the user has given them.
type Settings map[streamsettings.Setting]uint64

// Create creates a stream with the further settings. It never changes an existing stream: if that has the same
// configuration, it is no error. what is "stream" or "KV bucket".
func Create(ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, more Settings, what string) (j StreamJSON, st client.Stream, existed bool, err error) {
	if whole := cfg.MaxAge.Truncate(time.Millisecond); whole != cfg.MaxAge { // nodes store whole milliseconds
		cfg.MaxAge = max(whole, whole+time.Millisecond) // the sum may overflow
	}
	if len(more) == 0 || cfg.Partitions > wire.MaxPartitions { // create refuses so many
		return create(ctx, cn, cl, cfg, what)
	}
	has, err := createWhole(ctx, cn, cl, cfg, more, what)
	if err != nil {
		return j, st, false, adviseReplicas(err, cfg)
	}
	if has != nil {
		if st, err = cl.Stream(ctx, cfg.Name); err == nil {
			j = ToJSON(&st)
		} else { // this node lags, and create changes nothing
			j, st, _, err = create(ctx, cn, cl, cfg, what)
		}
	} else if j, st, existed, err = create(ctx, cn, cl, cfg, what); err == nil {
		has, err = compareSettings(ctx, cn, cfg.Name, more, what)
	}
	j.SetSettings(has)
	j.SetTiering(has)
	return j, st, existed, err
}

// existing asks the admin API for the stream that is in the way.
func existing(ctx context.Context, cn *cli.Connection, name, what string) (has *adminv1.Stream, err error) {
	err = cn.Admin(ctx, what+" "+name+" exists, but its settings were not compared", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: name})
		has = got.GetStream()
		return err
	})
	return has, err
}

// compareSettings returns the existing stream, or an error if it lacks one of the settings.
func compareSettings(ctx context.Context, cn *cli.Connection, name string, more Settings, what string) (*adminv1.Stream, error) {
	has, err := existing(ctx, cn, name, what)
	if err != nil {
		return nil, err
	}
	var differs []string
	for _, s := range streamsettings.All {
		wanted, given := more[s]
		if wanted, there := cmp.Or(wanted, s.Unset), cmp.Or(s.Get(has), s.Unset); given && wanted != there {
			differs = append(differs, fmt.Sprintf("it has --%s %s, not %s", s.Flag(), valueText(s, there), valueText(s, wanted)))
		}
	}
	if len(differs) > 0 {
		return nil, conflict(name, what, differs)
	}
	return has, nil
}

// valueText writes the exact value of a setting.
func valueText(s streamsettings.Setting, n uint64) string {
	switch {
	case n == 0:
		return "none"
	case s.Unit == streamsettings.Duration:
		return units.DurationText(time.Duration(n))
	case s.Unit == streamsettings.Bytes && n <= math.MaxInt64:
		return units.BytesText(int64(n))
	}
	return strconv.FormatUint(n, 10)
}

// conflict is the error for an existing stream that differs from the wanted one.
func conflict(name, what string, differs []string) error {
	return &problem.Error{ID: explain.Wire(21), What: what + " " + name + " was not created",
		Err:  cli.Concerning(fmt.Errorf("a stream of that name exists with another configuration: %s", strings.Join(differs, "; ")), wire.About{Stream: name}),
		Todo: "choose another name, or see the existing stream with `tidewire stream show " + name + "`"}
}

// createWhole creates a stream and its further settings in one step, so that it never exists without them. It returns nil
// if the stream exists.
func createWhole(ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, more Settings, what string) (made *adminv1.Stream, err error) {
	if _, err := cl.Stream(ctx, cfg.Name); err == nil {
		return nil, nil
	}
	want := new(adminv1.Stream)
	for setting, value := range more {
		setting.Set(want, value)
	}
	want.Name, want.Subjects, want.KeepLatest = cfg.Name, cfg.Subjects, uint32(cfg.KeepLatest)
	want.Partitions, want.Replicas = uint32(cfg.Partitions), uint32(cfg.Replicas)
	want.Retention = &adminv1.Retention{MaxAge: durationpb.New(cfg.MaxAge), MaxBytes: cfg.MaxBytes, MaxRecords: cfg.MaxRecords}
	err = cn.Admin(ctx, what+" "+cfg.Name+" was not created", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.CreateStream(ctx, &adminv1.CreateStreamRequest{Stream: want, ValidateOnly: true})
		if err == nil {
			for _, setting := range streamsettings.All { // an older node ignores a field that it does not know
				if more[setting] != 0 && setting.Get(got.Stream) == 0 {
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
			if has, err := existing(ctx, cn, cfg.Name, what); err == nil {
				setDetails(&j, has)
			} else if there.Compacted || cfg.KeepLatest > 0 { // only the admin API tells how many records of a key it keeps
				return j, st, true, err
			}
			if differs := differences(cfg, &there, j.KeepLatest); len(differs) > 0 {
				return j, st, true, conflict(cfg.Name, what, differs)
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
	if otherSize := st.MaxBytes > 0 && cfg.MaxBytes > 0 && st.MaxBytes != cfg.MaxBytes; otherSize { // KeepsOf rounds sizes
		size := streamsettings.Of("max_bytes")
		differ("has --max-bytes", valueText(size, st.MaxBytes), valueText(size, cfg.MaxBytes))
	} else {
		differ("keeps", KeepsOf(st, latest, false), KeepsOf(&wanted, uint32(cfg.KeepLatest), false))
	}
	return out
}
