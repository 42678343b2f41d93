package consumers

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// removedConsumer is the result of consumer rm, as --json prints it.
type removedConsumer struct {
	Name string `json:"name" doc:"name of the consumer"`
}

func consumerRmCommand(a *cli.App) *cobra.Command {
	var stream string
	var id uint64
	var yes cli.Answer
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "rm NAME",
		Aliases: []string{"delete"},
		Short:   "Remove a consumer with its offsets",
		Long: `Remove a consumer with its offsets. The records stay. Running members get an error. A member
that joins later creates a new consumer.

Without --stream, it is removed from all streams that have a consumer of this name.
If several consumers have the name, consumer show lists their ids, and --id removes one.`,
		Example: "  tidewire consumer rm billing\n" +
			"  tidewire consumer rm billing --yes\n" +
			"  tidewire consumer rm billing --stream orders-yesterday",
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			failed := "consumer " + args[0] + " was not removed"
			if c.Flags().Changed("id") && (id == 0 || stream != "") {
				return cli.Usage(c, errors.New("--id needs an id from consumer show, and excludes --stream"))
			}
			var one *adminv1.Consumer
			err := cn.Consumers(c.Context(), failed, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
				got, err := s.GetConsumer(ctx, &adminv1.GetConsumerRequest{Consumer: args[0], Stream: stream})
				one = got.GetConsumer()
				return err
			})
			if err != nil {
				return err
			}
			from := fromStreams(one, stream)
			if id != 0 {
				all := splitByName(one)
				i := slices.IndexFunc(all, func(c *adminv1.Consumer) bool { return c.Id == id })
				if i < 0 {
					return &problem.Error{
						ID:   explain.UnknownConsumer,
						What: failed,
						Err:  fmt.Errorf("no consumer with this name has the id %d", id),
						Todo: "see the consumers with `tidewire consumer show " + one.Name + "`",
					}
				}
				one = all[i]
				from = fmt.Sprintf(" (id %d)", id)
			}
			question := fmt.Sprintf("Remove consumer %s%s? %s", one.Name, from, cli.ConsumerUse(one))
			if err := cn.ConfirmChange(c, "consumer", one.Name, question, yes); err != nil {
				return err
			}
			err = cn.Consumers(c.Context(), failed, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
				if stream != "" || id != 0 {
					_, err := s.DeleteStreamConsumer(ctx, &adminv1.DeleteStreamConsumerRequest{
						Consumer:   one.Name,
						Stream:     stream,
						ConsumerId: id,
					})
					return err
				}
				_, err := s.DeleteConsumer(ctx, &adminv1.DeleteConsumerRequest{Consumer: one.Name})
				return err
			})
			if err != nil {
				return err
			}
			return v.Print(removedConsumer{one.Name}, func() {
				fmt.Fprintf(a.Out, "consumer %s is removed%s\n", one.Name, from)
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().StringVar(&stream, "stream", "", "remove the consumer only from the stream `NAME`")
	c.Flags().Uint64Var(&id, "id", 0, "remove only the consumer with this `ID`")
	yes.FlagFor(c, "consumer")
	completeConsumers(cn, c)
	v = a.View(c, removedConsumer{})
	return c
}

// fromStreams names the streams from which a consumer is removed, if the user has chosen one or there are several.
func fromStreams(c *adminv1.Consumer, chosen string) string {
	if chosen != "" {
		return " from stream " + chosen
	}
	if len(c.Streams) < 2 {
		return ""
	}
	return " from the streams " + prose.SomeNames(c.Streams)
}
