package consumers

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// createdConsumer is the result of consumer create, as --json prints it.
type createdConsumer struct {
	Name    string   `json:"name" doc:"name of the consumer"`
	Kind    string   `json:"kind" doc:"positions for a consumer group, or queue"`
	Filters []string `json:"filters" doc:"the subjects that the consumer gets"`
}

func consumerCreateCommand(a *cli.App) *cobra.Command {
	var filters []string
	var from string
	var isQueue bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "create NAME",
		Short: "Create a consumer before its first member starts",
		Long: `Create a consumer group, or a work queue with --queue. It has offsets and lag from now on,
although it has no members yet. A stream must capture some of its subjects.

The command also succeeds if the consumer exists with this kind, these filters and the given
settings. It never changes one: tidewire consumer edit does.`,
		Example: "  tidewire consumer create billing --filter 'orders.>' --from next\n" +
			"  tidewire consumer create workers --queue --filter 'jobs.>' --max-deliveries 5 --dead-letter dead.jobs",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if len(filters) == 0 {
				return cli.Usage(c, errors.New("give the subjects that the consumer gets, as in --filter 'orders.>'"))
			}
			request := &adminv1.CreateConsumerRequest{Consumer: args[0], Kind: "positions"}
			if isQueue {
				request.Kind = "queue"
			}
			var err error
			request.Settings, _, err = givenSettings(c, isQueue)
			err = errors.Join(wire.ValidConsumerName(args[0]), checkFilters(a, "filter", filters),
				startAt(request, from), err)
			if err != nil {
				return cli.Usage(c, err)
			}
			request.Settings.Filters = sortedSet(filters)
			failed := "consumer " + args[0] + " was not created"
			err = cn.AdminCall(c.Context(), explain.ConsumerRequest, failed,
				func(ctx context.Context, conn *grpc.ClientConn) error {
					_, err := adminv1.NewConsumerAdminServiceClient(conn).CreateConsumer(ctx, request)
					return err
				})
			if err != nil {
				return err
			}
			if request.Settings.DiscardFailed && request.Settings.DeadLetter == "" {
				fmt.Fprintln(a.Err, "warning:", impact.DropsJobs)
			}
			return v.Print(createdConsumer{
				Name:    request.Consumer,
				Kind:    request.Kind,
				Filters: request.Settings.Filters,
			}, func() {
				fmt.Fprintf(a.Out, "%s %s reads %s\n", kindText(request.Kind), request.Consumer,
					strings.Join(request.Settings.Filters, " and "))
			})
		},
	}
	cn = a.Connection(c)
	f := c.Flags()
	f.StringArrayVar(&filters, "filter", nil, "`FILTER` of the subjects that it gets; repeatable")
	f.BoolVar(&isQueue, "queue", false, "create a work queue instead of a consumer group")
	f.StringVar(&from, "from", "first", "`WHERE` to begin: first, next, a time or how long ago")
	addSettingFlags(c)
	v = a.View(c, createdConsumer{})
	return c
}

// startAt sets where a new consumer begins.
func startAt(r *adminv1.CreateConsumerRequest, from string) error {
	at, err := cli.ParsePlace("--from", "a starting point: give first, next", from, time.Now())
	switch {
	case err != nil:
		return err
	case at.Word == "next":
		r.FromNext = true
	case at.Word == "":
		r.FromTime = timestamppb.New(at.Since)
	case at.Word != "first":
		return fmt.Errorf("--from %s is not first, next or a time; tidewire consumer seek moves a consumer to an offset",
			at.Word)
	}
	return nil
}
