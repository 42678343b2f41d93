package cluster

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// transferJSON is the result of a transfer, as --json prints it.
type transferJSON struct {
	Moved uint32 `json:"moved" doc:"number of partitions that got another leader, including the catalog"`
}

func clusterTransferCommand(a *cli.App) *cobra.Command {
	var from, to uint64
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "transfer [STREAM [PARTITION]]",
		Short: "Move the leadership of partitions to other nodes",
		Long: `Move the leadership of all partitions of a stream, or of one, to another node that has a
replica. That is the node given with --to, or else the one with the most records.
Publishers follow the new leader automatically, and no record is lost.

With --from and no stream, the node hands over the leadership of all its partitions. It can
become a leader again at any time. Before maintenance, use tidewire cluster drain instead.`,
		Example: `  tidewire cluster transfer orders             # each partition to another node
  tidewire cluster transfer orders 0 --to 3
  tidewire cluster transfer --from 2           # all partitions that node 2 leads`,
		Args: cobra.MaximumNArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			r := &adminv1.TransferLeadershipRequest{From: from, To: to}
			switch {
			case len(args) == 0 && from == 0:
				return cli.Usage(c, errors.New("give a stream, or --from with the node whose leaderships should move"))
			case from != 0 && from == to:
				return cli.Usage(c, errors.New("--from and --to name the same node"))
			}
			if len(args) > 0 {
				r.Stream = args[0]
			}
			if len(args) > 1 {
				number, err := strconv.ParseUint(args[1], 10, 32)
				if err != nil {
					return cli.Usage(c,
						fmt.Errorf("%q is not the number of a partition: partitions are numbered from 0", args[1]))
				}
				r.Partitions = []uint32{uint32(number)}
			}
			var got *adminv1.TransferLeadershipResponse
			err := cn.AdminCall(c.Context(), explain.NodeRequest, "leadership was not transferred",
				func(ctx context.Context, conn *grpc.ClientConn) (err error) {
					got, err = adminv1.NewClusterServiceClient(conn).TransferLeadership(ctx, r)
					return err
				})
			if p := new(problem.Error); errors.As(err, &p) && p.ID == explain.BadRequest {
				p.Todo = "`tidewire cluster status` shows the nodes, and `tidewire stream show` shows which nodes have replicas"
			}
			if err != nil && r.Stream != "" {
				return streamops.NoStream(c.Context(), cn, "leadership was not transferred", r.Stream, err)
			} else if err != nil {
				return err
			}
			return v.Print(transferJSON{got.Moved}, func() { fmt.Fprintln(a.Out, describeTransfer(r, got.Moved)) })
		},
	}
	cn = a.Connection(c)
	cn.CompleteStreams(c)
	c.Flags().Uint64Var(&to, "to", 0,
		"number of the `NODE` that becomes leader (default the replica with the most records)")
	c.Flags().Uint64Var(&from, "from", 0, "move only partitions that this `NODE` leads; without a stream, all of them")
	cn.CompleteNodes(c, "from", "to")
	v = a.View(c, transferJSON{})
	return c
}

// describeTransfer describes the result of a transfer.
func describeTransfer(r *adminv1.TransferLeadershipRequest, moved uint32) string {
	if moved == 0 {
		return "nothing had to move"
	}
	said := prose.Plural(moved, "leadership") + " moved"
	if r.Stream == "" {
		said += fmt.Sprintf(": node %d leads no partition", r.From)
	}
	return said
}
