package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// lossesJSON is the result of partition losses and partition dismiss.
type lossesJSON struct {
	Stream string          `json:"stream" doc:"name of the stream"`
	Losses []lostRangeJSON `json:"losses" doc:"the losses, ordered by partition and offset"`
}

type lostRangeJSON struct {
	Partition uint32    `json:"partition" doc:"number of the partition"`
	Start     uint64    `json:"start_offset" doc:"the first offset"`
	End       uint64    `json:"end_offset" doc:"offset after the last one; after a recovery, not all of the offsets had records"`
	Cause     string    `json:"cause" doc:"corruption, partition-recovery, cluster-recovery or replaced-disk; in a copy also source-recovery or source-corruption"`
	Time      time.Time `json:"time" doc:"when the cluster learned of the loss"`
	Dismissed bool      `json:"dismissed" doc:"an operator has dismissed the loss"`
}

func partitionLossesCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "losses STREAM",
		Short: "List the offsets whose records a stream has lost",
		Long: `List the known losses of a stream: corrupt records of which no replica had a good copy, and
offsets that a recovery has skipped. The list includes dismissed losses.`,
		Example: "  tidewire partition losses orders",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			losses, err := listLosses(c.Context(), cn, "the losses cannot be listed", args[0])
			if err != nil {
				return err
			}
			return printLosses(a, v, args[0], losses)
		},
	}
	cn = a.Connection(c)
	cn.CompleteStreams(c)
	v = a.View(c, lossesJSON{})
	return c
}

func partitionDismissCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "dismiss STREAM PARTITION...",
		Short: "End the findings about the losses of partitions",
		Long: `Dismiss the known losses of partitions, so that tidewire why and the alerts stop reporting
them. Do this when the applications have dealt with the loss: from then on, readers pass the
offsets that a recovery has skipped without an error. Corrupt records stay unreadable.`,
		Example: "  tidewire partition dismiss orders 0\n  tidewire partition dismiss orders 0 3 --yes",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			const failed = "the losses were not dismissed"
			numbers, err := partitionArgs(c, args[1:])
			if err != nil {
				return err
			}
			losses, err := listLosses(c.Context(), cn, failed, args[0])
			if err != nil {
				return err
			}
			for _, number := range numbers {
				if !slices.ContainsFunc(losses, func(l *adminv1.Loss) bool { return l.Partition == number }) {
					return &problem.Error{
						ID:   explain.BadRequest,
						What: failed,
						Todo: "see `tidewire partition losses " + prose.QuoteArg(args[0]) + "`",
						Err:  fmt.Errorf("stream %s has no known loss in partition %d", args[0], number),
					}
				}
			}
			losses = slices.DeleteFunc(losses, func(l *adminv1.Loss) bool { return !slices.Contains(numbers, l.Partition) })
			question := fmt.Sprintf(
				"Dismiss %s of stream %s? Readers that have not reached the skipped offsets will not be told.",
				prose.Numbered(len(losses), "loss", "losses"), args[0])
			if err := cn.Confirm(c, args[0], question, yes); err != nil {
				return err
			}
			err = callPartitionService(c.Context(), cn, failed,
				func(ctx context.Context, s adminv1.PartitionServiceClient) error {
					_, err := s.DismissLosses(ctx, &adminv1.DismissLossesRequest{Stream: args[0], Losses: losses})
					return err
				})
			if err != nil {
				return err
			}
			for _, l := range losses {
				l.Dismissed = true
			}
			return printLosses(a, v, args[0], losses)
		},
	}
	cn = a.Connection(c)
	yes.Flag(c)
	cn.CompleteStreams(c)
	v = a.View(c, lossesJSON{})
	return c
}

func listLosses(ctx context.Context, cn *cli.Connection, what, stream string) (losses []*adminv1.Loss, err error) {
	err = callPartitionService(ctx, cn, what, func(ctx context.Context, s adminv1.PartitionServiceClient) error {
		got, err := s.ListLosses(ctx, &adminv1.ListLossesRequest{Stream: stream})
		losses = got.GetLosses()
		return err
	})
	return losses, err
}

func printLosses(a *cli.App, v *cli.View, stream string, losses []*adminv1.Loss) error {
	out := lossesJSON{Stream: stream, Losses: []lostRangeJSON{}}
	rows := [][]string{{"PARTITION", "OFFSETS", "CAUSE", "KNOWN SINCE (UTC)", "STATE"}}
	for _, l := range losses {
		at := l.Time.AsTime()
		state := "open"
		if l.Dismissed {
			state = "dismissed"
		}
		out.Losses = append(out.Losses, lostRangeJSON{
			Partition: l.Partition,
			Start:     l.StartOffset,
			End:       l.EndOffset,
			Cause:     l.Cause,
			Time:      at,
			Dismissed: l.Dismissed,
		})
		rows = append(rows,
			[]string{fmt.Sprint(l.Partition), fmt.Sprintf("%d to %d", l.StartOffset, l.EndOffset-1), l.Cause,
				at.Format(time.DateTime), state})
	}
	return v.Print(out, func() {
		if len(losses) == 0 {
			fmt.Fprintf(a.Out, "stream %s has no known losses\n", stream)
			return
		}
		a.Headed(rows)
	})
}
