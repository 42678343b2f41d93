package consumers

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// pauseJSON is the result of consumer pause and resume, as --json prints it.
type pauseJSON struct {
	Name        string    `json:"name" doc:"name of the consumer"`
	Paused      bool      `json:"paused" doc:"whether it is paused now"`
	PausedUntil time.Time `json:"paused_until,omitzero" doc:"when the pause ends, if it ends by itself"`
}

const streamHelp = "choose the consumer that reads the stream `NAME`, if several have its name"

func consumerPauseCommand(a *cli.App) *cobra.Command {
	var stream, duration string
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "pause NAME",
		Short: "Stop delivering records to a consumer",
		Long: `Stop delivering records to a consumer, also to one of a NATS client. The pause survives
restarts, and also holds for members that join later. Members stay connected, and complete
the records that they have. Retention continues, so a long pause can lose records.

A Kafka group cannot be paused, because its fetches do not name the group.`,
		Example: "  tidewire consumer pause billing\n  tidewire consumer pause workers --for 30m",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			ask := &adminv1.PauseConsumerRequest{Consumer: args[0], Stream: stream}
			if c.Flags().Changed("for") {
				d, err := config.ParseDuration(duration)
				if err != nil || d <= 0 {
					return cli.Usage(c, fmt.Errorf("--for %q is not a duration above 0, such as 30m or 2d", duration))
				}
				ask.Duration = durationpb.New(d)
			}
			out := pauseJSON{Name: args[0], Paused: true}
			failed := "consumer " + args[0] + " was not paused"
			err := cn.AdminCall(c.Context(), explain.ConsumerRequest, failed,
				func(ctx context.Context, conn *grpc.ClientConn) error {
					got, err := adminv1.NewConsumerAdminServiceClient(conn).PauseConsumer(ctx, ask)
					out.PausedUntil = pauseEnd(got.GetPausedUntil())
					return err
				})
			if err != nil {
				return err
			}
			return v.Print(out, func() {
				fmt.Fprintf(a.Out, "consumer %s is paused %s\n", out.Name, untilText(out.PausedUntil))
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().StringVar(&duration,
		"for", "", "resume by itself after this `DURATION`: 30m, 2d (default: wait for consumer resume)")
	c.Flags().StringVar(&stream, "stream", "", streamHelp)
	completeConsumers(cn, c)
	v = a.View(c, pauseJSON{})
	return c
}

func consumerResumeCommand(a *cli.App) *cobra.Command {
	var stream string
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "resume NAME",
		Short:   "End the pause of a consumer",
		Example: "  tidewire consumer resume billing",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			ask := &adminv1.ResumeConsumerRequest{Consumer: args[0], Stream: stream}
			result := "is not paused"
			failed := "consumer " + args[0] + " was not resumed"
			err := cn.AdminCall(c.Context(), explain.ConsumerRequest, failed,
				func(ctx context.Context, conn *grpc.ClientConn) error {
					got, err := adminv1.NewConsumerAdminServiceClient(conn).ResumeConsumer(ctx, ask)
					if got.GetWasPaused() {
						result = "is resumed"
					}
					return err
				})
			if err != nil {
				return err
			}
			return v.Print(pauseJSON{Name: args[0]}, func() { fmt.Fprintln(a.Out, "consumer", args[0], result) })
		},
	}
	cn = a.Connection(c)
	c.Flags().StringVar(&stream, "stream", "", streamHelp)
	completeConsumers(cn, c)
	v = a.View(c, pauseJSON{})
	return c
}

// pauseEnd returns when a pause ends. It returns the zero time if there is no pause, or if it does not end by itself.
func pauseEnd(until *timestamppb.Timestamp) time.Time {
	if until == nil || until.AsTime().UnixMilli() >= wire.PausedUntilResumed {
		return time.Time{}
	}
	return until.AsTime()
}

func untilText(end time.Time) string {
	if end.IsZero() {
		return "until it is resumed"
	}
	return "until " + end.Format(time.DateTime) + " UTC"
}
