package streamops

import (
	"context"
	"errors"
	"fmt"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
	"github.com/tidewire/tidewire/internal/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// Create creates a stream. If it existed and has the same configuration, that is no error. what is stream or store.
func Create(ctx context.Context, cn *cli.Connection, cl *client.Client, cfg *client.StreamConfig, what string) (j StreamJSON, st client.Stream, existed bool, err error) {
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
