package streamops

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/catalog/streamsettings"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// compare describes the existing stream st. It returns an error if st is not the stream that cfg and more ask for.
func compare(
	ctx context.Context, cn *cli.Connection, st *client.Stream, cfg *client.StreamConfig, more Settings, what string,
) (StreamJSON, error) {
	j := ToJSON(st)
	var has *adminv1.Stream
	err := cn.Admin(ctx, what+" "+st.Name+" exists, but its settings were not compared",
		func(ctx context.Context, s adminv1.StreamServiceClient) error {
			got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: st.Name})
			has = got.GetStream()
			return err
		})
	switch needsAdminAPI := len(more) > 0 || st.Compacted || cfg.KeepLatest > 0; {
	case err == nil:
		setDetails(&j, has)
	case needsAdminAPI:
		return j, err
	default:
		has = toAdmin(&client.StreamConfig{
			Subjects:   st.Subjects,
			Partitions: len(st.Partitions),
			Replicas:   st.Replicas,
			MaxAge:     st.MaxAge,
			MaxBytes:   st.MaxBytes,
			MaxRecords: st.MaxRecords,
		}, nil)
	}
	differs := differences(has, toAdmin(cfg, more), more)
	if len(differs) == 0 {
		return j, nil
	}
	why := fmt.Errorf("a stream of that name exists with another configuration: %s", strings.Join(differs, "; "))
	return j, &problem.Error{
		ID:   explain.Wire(uint16(wire.CodeStreamExists)),
		What: what + " " + st.Name + " was not created",
		Err:  cli.Concerning(why, wire.About{Stream: st.Name}),
		Todo: "choose another name, or see the existing stream with `tidewire stream show " + st.Name + "`",
	}
}

// differences lists how has differs from want. Of the replicas and the further settings, it compares only those that
// the user has given.
func differences(has, want *adminv1.Stream, more Settings) (out []string) {
	subjects := want.Subjects
	if len(subjects) == 0 {
		subjects = []string{want.Name, want.Name + ".>"}
	}
	if !slices.Equal(slices.Sorted(slices.Values(has.Subjects)), slices.Sorted(slices.Values(subjects))) {
		out = append(out, fmt.Sprintf("it captures %s, not %s",
			strings.Join(has.Subjects, " and "), strings.Join(subjects, " and ")))
	}
	for _, s := range streamsettings.All {
		_, given := more[s]
		omitted := !s.Native && !given
		anyReplicas := s.Key == "replicas" && want.Replicas == 0
		there := cmp.Or(s.Get(has), s.Unset)
		wanted := cmp.Or(s.Get(want), s.Unset)
		switch {
		case omitted || anyReplicas || there == wanted:
		case s.Key == "keep_latest": // `kv create` has another flag for it
			out = append(out, fmt.Sprintf("it keeps %s, not %s", latestText(has), latestText(want)))
		default:
			out = append(out, fmt.Sprintf("it has --%s %s, not %s", s.Flag(), s.Text(there), s.Text(wanted)))
		}
	}
	return out
}

func latestText(s *adminv1.Stream) string {
	if s.KeepLatest == 0 {
		return "all records of each key"
	}
	return impact.NewestOfKey(s.KeepLatest)
}
