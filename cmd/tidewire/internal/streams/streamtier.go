package streams

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// tierFlags say which records of a stream move to the object store.
type tierFlags struct {
	after limitAge
	bytes cli.ByteCount
}

func (t *tierFlags) flags(c *cobra.Command) {
	c.Flags().Var(&t.after, "tier-after", "move older records to the object store: 24h, 7d; none: not for their age")
	c.Flags().Var(&t.bytes, "tier-bytes", "move the oldest records if a partition has more `BYTES` on disk; 0: not for its size")
}

// merge returns the tiering that a stream has after the flags changed old.
func (t *tierFlags) merge(c *cobra.Command, old *adminv1.Tiering) *adminv1.Tiering {
	out := &adminv1.Tiering{After: old.GetAfter(), LocalBytes: old.GetLocalBytes()}
	if c.Flags().Changed("tier-after") {
		if out.After = nil; t.after.Age > 0 {
			out.After = durationpb.New(time.Duration(t.after.Age))
		}
	}
	if c.Flags().Changed("tier-bytes") {
		out.LocalBytes = uint64(t.bytes)
	}
	return out
}

// apply sets the tiering of a stream that was just created, if there are flags for it.
func (t *tierFlags) apply(ctx context.Context, c *cobra.Command, cn *cli.Connection, j *streamops.StreamJSON) error {
	if !c.Flags().Changed("tier-after") && !c.Flags().Changed("tier-bytes") {
		return nil
	}
	change := &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: j.Name, Tiering: t.merge(c, nil)}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"tiering"}}}
	return cn.Admin(ctx, "stream "+j.Name+" exists, but its records do not move to the object store", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.UpdateStream(ctx, change)
		if err == nil {
			j.SetTiering(got.Stream)
		}
		return err
	})
}

// tierText says after separator which records move to the object store; "" for a stream without tiering.
func tierText(t *adminv1.Tiering, separator string) string {
	var when []string
	if after := t.GetAfter().AsDuration(); after > 0 {
		when = append(when, "after "+prose.Duration(after))
	}
	if t.GetLocalBytes() > 0 {
		when = append(when, "if a partition has more than "+prose.Size(t.LocalBytes)+" on disk")
	}
	switch {
	case t == nil:
		return ""
	case len(when) == 0:
		return separator + "no more records move to the object store"
	}
	return separator + "old records move to the object store " + strings.Join(when, ", or ")
}
