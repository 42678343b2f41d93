package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// PartitionCommand returns `tidewire partition`.
func PartitionCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "partition",
		Short: "Recover partitions, and list or dismiss their losses",
		Long: `Recover partitions that cannot elect a leader, and list or dismiss the records that
partitions have lost. tidewire why names these commands when they are needed.`,
		Example: "  tidewire partition recover orders 0 --dry-run\n  tidewire partition losses orders\n  tidewire partition dismiss orders 0",
	}
	c.AddCommand(partitionRecoverCommand(a), partitionLossesCommand(a), partitionDismissCommand(a))
	return c
}

// callPartitionService calls f with the admin API's PartitionService. what says what has failed if f does.
func callPartitionService(
	ctx context.Context, cn *cli.Connection, what string, f func(context.Context, adminv1.PartitionServiceClient) error,
) error {
	return cn.AdminCall(ctx, explain.NodeRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewPartitionServiceClient(conn))
	})
}

// partitionArgs parses the numbers after the name of a stream. It returns each once, in ascending order.
func partitionArgs(c *cobra.Command, args []string) (numbers []uint32, err error) {
	if len(args) == 0 {
		return nil, cli.Usage(c, errors.New("name at least one partition after the stream: they are numbered from 0"))
	}
	for _, arg := range args {
		n, err := strconv.ParseUint(arg, 10, 32)
		if err != nil {
			return nil, cli.Usage(c, fmt.Errorf("%q is not the number of a partition", arg))
		}
		numbers = append(numbers, uint32(n))
	}
	slices.Sort(numbers)
	return slices.Compact(numbers), nil
}
