package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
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
	var stream string
	var yes answer
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:     "rm NAME",
		Aliases: []string{"delete"},
		Short:   "Remove a consumer or queue, and its positions",
		Long: `Remove a consumer or queue, and its positions. Records stay as they are. Programs that use
it get an error. If one uses the name again, it makes a new consumer.

Without --stream, it is removed from all streams that have a consumer of this name.`,
		Example: "  tidewire consumer rm billing\n  tidewire consumer rm billing --yes\n  tidewire consumer rm billing --stream orders-yesterday",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			failed := "consumer " + args[0] + " was not removed"
			if c.Flags().Changed("stream") && stream == "" {
				return usage(c, errors.New("--stream is empty"))
			}
			var one *adminv1.Consumer
			err := cn.consumers(c.Context(), failed, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
				got, err := s.GetConsumer(ctx, &adminv1.GetConsumerRequest{Consumer: args[0], Stream: stream})
				one = got.GetConsumer()
				return err
			})
			if err != nil {
				return err
			}
			from := fromStreams(one, stream)
			question := fmt.Sprintf("Remove consumer %s%s? %s", one.Name, from, consumerUse(one))
			if err := cn.confirmChange(c, "consumer", one.Name, question, yes); err != nil {
				return err
			}
			err = cn.consumers(c.Context(), failed, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
				if stream != "" {
					_, err := s.DeleteStreamConsumer(ctx, &adminv1.DeleteStreamConsumerRequest{Consumer: one.Name, Stream: stream})
					return err
				}
				_, err := s.DeleteConsumer(ctx, &adminv1.DeleteConsumerRequest{Consumer: one.Name})
				return err
			})
			if err != nil {
				return err
			}
			return v.print(removedConsumer{one.Name}, func() { fmt.Fprintf(a.out, "consumer %s is removed%s\n", one.Name, from) })
		},
	}
	cn = a.connection(c)
	c.Flags().StringVar(&stream, "stream", "", "remove the consumer only from the stream `NAME`")
	yes.flagFor(c, "consumer")
	cn.completeConsumers(c)
	v = a.view(c, removedConsumer{})
	return c
}

// fromStreams names the streams from which a consumer is removed, if the user has chosen one or there are several.
func fromStreams(c *adminv1.Consumer, chosen string) string {
	if chosen != "" {
		return " from stream " + chosen
	}
	var names []string
	for _, p := range c.PartitionStates {
		names = append(names, p.Stream)
	}
	if names = slices.Compact(names); len(names) < 2 {
		return ""
	}
	return " from the streams " + prose.SomeNames(names)
}

// consumerUse says what a consumer reads, how far it is behind, and how many programs use it. Several teams may have its name.
func consumerUse(c *adminv1.Consumer) string {
	return fmt.Sprintf("It reads %s, is %s behind, and %s it.", prose.Printable(strings.Join(c.Filters, " and ")),
		prose.Plural(c.Lag.GetRecords(), "record"), prose.Numbered(len(c.Members), "program uses", "programs use"))
}
