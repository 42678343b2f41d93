package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// removedConsumer is the result of consumer rm, as --json prints it.
type removedConsumer struct {
	Name string `json:"name" doc:"name of the consumer"`
}

func (a *app) consumerRmCommand() *cobra.Command {
	var yes answer
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:     "rm NAME",
		Aliases: []string{"delete"},
		Short:   "Remove a consumer or queue, and its positions",
		Long: `Remove a consumer or queue, and its positions. Records stay as they are. Programs that use
it get an error. If one uses the name again, it makes a new consumer.`,
		Example: "  tidewire consumer rm billing\n  tidewire consumer rm billing --yes",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			failed := "consumer " + args[0] + " was not removed"
			one, err := cn.consumer(c.Context(), failed, args[0])
			if err != nil {
				return err
			}
			question := fmt.Sprintf("Remove consumer %s? %s", one.Name, consumerUse(one))
			if err := cn.confirmChange(c, "consumer", one.Name, question, yes); err != nil {
				return err
			}
			err = cn.consumers(c.Context(), failed, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
				_, err := s.DeleteConsumer(ctx, &adminv1.DeleteConsumerRequest{Consumer: one.Name})
				return err
			})
			if err != nil {
				return err
			}
			return v.print(removedConsumer{one.Name}, func() { fmt.Fprintf(a.out, "consumer %s is removed\n", one.Name) })
		},
	}
	cn = a.connection(c)
	yes.flagFor(c, "consumer")
	cn.completeConsumers(c)
	v = a.view(c, removedConsumer{})
	return c
}

// consumerUse says what a consumer reads, how far it is behind, and how many programs use it. Several teams may have its name.
func consumerUse(c *adminv1.Consumer) string {
	return fmt.Sprintf("It reads %s, is %s behind, and %s it.", prose.Printable(strings.Join(c.Filters, " and ")),
		prose.Plural(c.Lag.GetRecords(), "record"), prose.Numbered(len(c.Members), "program uses", "programs use"))
}
