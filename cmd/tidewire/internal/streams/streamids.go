package streams

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// idWindow is the flag that says how long a stream remembers the ids of records.
type idWindow struct{ limitAge }

func (w *idWindow) Set(s string) error {
	err := w.limitAge.Set(s)
	if d := time.Duration(w.Age); err == nil && d != 0 && (d < wire.MinIDWindow || d > wire.MaxIDWindow) {
		return errors.New("it is not 2m to 365d")
	}
	return err
}

func (w *idWindow) flag(c *cobra.Command) {
	c.Flags().Var(w, "id-window", "how long each partition remembers the last 262,144 ids of records: 1h, 7d; none: 2m")
}

func (w *idWindow) value() *durationpb.Duration {
	if w.Age == 0 {
		return nil
	}
	return durationpb.New(time.Duration(w.Age))
}

// apply sets the window of a stream that was just created, if the flag was given.
func (w *idWindow) apply(ctx context.Context, c *cobra.Command, cn *cli.Connection, j *streamops.StreamJSON) error {
	if !c.Flags().Changed("id-window") {
		return nil
	}
	change := &adminv1.UpdateStreamRequest{Stream: &adminv1.Stream{Name: j.Name, IdWindow: w.value()}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"id_window"}}}
	return cn.Admin(ctx, "stream "+j.Name+" exists, but does not have this --id-window", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		got, err := s.UpdateStream(ctx, change)
		j.SetIDWindow(got.GetStream())
		return err
	})
}

// idWindowText says after a separator how long a stream remembers ids; "" for the usual time.
func idWindowText(seconds float64, separator string) string {
	if seconds == 0 {
		return ""
	}
	return separator + "it remembers ids for " + prose.Duration(time.Duration(seconds*float64(time.Second)))
}
