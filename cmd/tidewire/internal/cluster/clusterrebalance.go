package cluster

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func clusterRebalanceCommand(a *cli.App) *cobra.Command {
	var r *reshaping
	var cancel bool
	c := &cobra.Command{
		Use:   "rebalance",
		Short: "Spread replicas and leaderships evenly over the nodes",
		Long: `Move replicas until all nodes hold and lead about the same number of partitions. Use this
after nodes have joined: a new node gets only replicas of new streams by itself. Clients can
publish and read all the time. The replicas of a partition go to different zones, and no
disk gets too full; both count more than equal numbers.

The command waits until everything has moved. Ctrl-C ends the command, but not the moves:
call the command again to see the progress, or with --cancel to stop.`,
		Example: "  tidewire cluster rebalance --dry-run\n  tidewire cluster rebalance\n  tidewire cluster rebalance --cancel",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			idle := false // there is nothing to cancel
			change := &reshape{
				Verb:  "moving",
				Moves: &adminv1.ListMovesRequest{},
				Again: "tidewire cluster rebalance",
				Stop:  "tidewire cluster rebalance --cancel",
				Done: func(now *adminv1.Cluster, left *moves.WorkJSON) bool {
					return !now.Rebalancing && left.Partitions == 0
				},
				failed: "the cluster was not rebalanced",
				ask: func(ctx context.Context, s adminv1.ClusterServiceClient, check bool) (*adminv1.Work, error) {
					got, err := s.Rebalance(ctx, &adminv1.RebalanceRequest{Stop: cancel, ValidateOnly: check})
					return got.GetWork(), err
				},
				plan: func(now *adminv1.Cluster, w *moves.WorkJSON) string {
					idle = cancel && !now.Rebalancing && w.Partitions == 0
					switch {
					case idle:
						return "the cluster is not being rebalanced"
					case !cancel && len(now.Nodes) == 1:
						return "the cluster has one node: there is nothing to spread"
					case cancel:
						return "moves that have begun run to completion, and no others begin"
					case w.Partitions == 0 && unequalShares(now) != "":
						return "no replica has to move, but " + unequalShares(now)
					case w.Partitions == 0 && unequalReplicas(now):
						return "replicas are spread as evenly as the zones and the disks allow: nothing has to move"
					case w.Partitions == 0:
						return "replicas and leaderships are spread evenly: nothing has to move"
					case w.Replicas == 0:
						return prose.Numbered(w.Partitions, "partition gets another leader", "partitions get other leaders")
					}
					return "the nodes pass " + w.Copies() + " to each other"
				},
				ended: func(now *adminv1.Cluster) string {
					switch {
					case idle:
						return "there was nothing to cancel"
					case cancel:
						return "the moves are stopped"
					case unequalShares(now) != "":
						return "the rebalance has ended, but " + unequalShares(now) + ": see `tidewire cluster status`, and run the command again later"
					case unequalReplicas(now):
						return "replicas are spread as evenly as the zones and the disks allow"
					}
					return "replicas and leaderships are spread evenly"
				},
			}
			return r.run(c, change)
		},
	}
	r = newReshaping(a, c)
	c.Flags().BoolVar(&cancel, "cancel", false, "stop: complete only the moves that have begun")
	return c
}

// unequalShares returns why the nodes may lead unequal numbers of partitions, or "" if the numbers are even. It ignores
// nodes that are drained, slow or leaving.
func unequalShares(c *adminv1.Cluster) string {
	var leads []uint32
	for _, n := range c.Nodes {
		switch {
		case n.Drained || n.Slow || n.Removing:
		case !n.Reachable:
			return fmt.Sprintf("node %d does not answer, so it gets no replicas and leads nothing", n.Id)
		case n.Probation != nil:
			return fmt.Sprintf("node %d is on probation, so it leads nothing yet", n.Id)
		default:
			leads = append(leads, n.Leads)
		}
	}
	if len(leads) == 0 || slices.Max(leads)-slices.Min(leads) < 2 {
		return ""
	}
	return fmt.Sprintf("the nodes lead between %d and %d partitions", slices.Min(leads), slices.Max(leads))
}

// unequalReplicas reports whether a node has clearly more replicas than another one that could take them.
func unequalReplicas(c *adminv1.Cluster) bool {
	var holds []uint32
	for _, n := range c.Nodes {
		if n.Reachable && !n.Drained && !n.Slow && !n.Removing {
			holds = append(holds, n.Partitions)
		}
	}
	return len(holds) > 0 && slices.Max(holds)-slices.Min(holds) >= 2
}
