package consumers

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// confirmedConsumer is the result of consumer confirm, as --json prints it.
type confirmedConsumer struct {
	Name string `json:"name" doc:"name of the consumer"`
}

func consumerConfirmCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "confirm NAME",
		Short: "Accept the settings that an upgrade or a restore has chosen for a consumer",
		Long: `Accept the settings that an upgrade or a restore has chosen for a consumer whose partitions
differed. This clears the import note in consumer show and the warning in tidewire why, for
all consumers with this name. Settings and offsets stay. Any change of the settings also
clears the note.`,
		Example: "  tidewire consumer confirm billing",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			result := "has no import note"
			failed := "consumer " + args[0] + " was not confirmed"
			all, err := cn.Consumer(c.Context(), failed, args[0])
			if err != nil {
				return err
			}
			for _, one := range splitByName(all) {
				if one.ImportNote == "" {
					continue
				}
				result = "is confirmed"
				err := cn.AdminCall(c.Context(), explain.ConsumerRequest, failed,
					func(ctx context.Context, conn *grpc.ClientConn) error {
						_, err := adminv1.NewConsumerAdminServiceClient(conn).UpdateConsumer(ctx, noOpUpdate(one))
						return err
					})
				if err != nil {
					return err
				}
			}
			return v.Print(confirmedConsumer{args[0]}, func() { fmt.Fprintln(a.Out, "consumer", args[0], result) })
		},
	}
	cn = a.Connection(c)
	completeConsumers(cn, c)
	v = a.View(c, confirmedConsumer{})
	return c
}

// noOpUpdate returns an update that changes no setting, and so only clears the import note. An update must name a
// setting, so it sets the expiry, which both kinds have, to its current value.
func noOpUpdate(c *adminv1.Consumer) *adminv1.UpdateConsumerRequest {
	r := &adminv1.UpdateConsumerRequest{
		Consumer:   c.Name,
		Settings:   &adminv1.ConsumerSettings{Expire: c.Expire},
		UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"expire"}},
	}
	if len(c.Streams) > 0 {
		r.Stream = c.Streams[0]
	}
	return r
}
