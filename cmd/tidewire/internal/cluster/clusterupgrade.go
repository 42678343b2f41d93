package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

type upgradeJSON struct {
	Previous uint32 `json:"previous_format" doc:"data format before the command; it equals format if there was nothing to do"`
	Format   uint32 `json:"format" doc:"data format that the cluster uses now, or would use"`
	DryRun   bool   `json:"dry_run" doc:"the command has only checked"`
}

func clusterUpgradeCommand(a *cli.App) *cobra.Command {
	var yes cli.Answer
	var j upgradeJSON
	c := &cobra.Command{
		Use: "upgrade", Short: "Finish an upgrade: begin the new data format",
		Long: `Begin the newest data format, after all nodes have been upgraded. Until then, a cluster or a
single node can return to the previous version, and refuses the features that need the format.
This cannot be undone. A new cluster begins with the newest format by itself.

All nodes must be up, and none may hold the format back with cluster.max-format. No node
restarts, and the command is safe to repeat. For --yes, the name of a cluster is its id.`,
		Example: "  tidewire cluster upgrade --dry-run\n  tidewire cluster upgrade", Args: cobra.NoArgs,
	}
	cn := a.Connection(c)
	v := a.View(c, j)
	yes.FlagFor(c, "cluster")
	c.Flags().BoolVar(&j.DryRun, "dry-run", false, "only check whether the nodes are ready")
	c.RunE = func(c *cobra.Command, _ []string) error {
		if err := j.ask(c.Context(), cn, true); err != nil {
			return err
		}
		text := "the cluster uses data format %d now\n"
		switch {
		case j.Previous == j.Format:
			text = "the cluster already uses data format %d\n"
		case j.DryRun:
			text = "all nodes are ready for data format %d; nothing was changed\n"
		default:
			question := fmt.Sprintf("Begin data format %d in cluster %s? No node can return to an older version afterwards.", j.Format, cn.Cluster)
			if err := cn.ConfirmChange(c, "cluster", cn.Cluster, question, yes); err != nil {
				return err
			}
			if err := j.ask(c.Context(), cn, false); err != nil {
				return err
			}
		}
		return v.Print(j, func() { fmt.Fprintf(a.Out, text, j.Format) })
	}
	return c
}

// ask calls UpgradeCluster, and notes its answer.
func (j *upgradeJSON) ask(ctx context.Context, cn *cli.Connection, check bool) error {
	const failed = "the upgrade was not finished"
	return cn.AdminCall(ctx, explain.NodeRequest, failed, func(ctx context.Context, conn *grpc.ClientConn) error {
		got, err := adminv1.NewUpgradeServiceClient(conn).UpgradeCluster(ctx, &adminv1.UpgradeClusterRequest{ValidateOnly: check})
		if status.Code(err) == codes.Unimplemented {
			return &problem.Error{ID: explain.NoAdminService, What: failed, Err: errors.New("the node that answered runs an older version"),
				Todo: "upgrade all nodes first; `tidewire cluster status` shows their versions"}
		}
		j.Previous, j.Format = got.GetPreviousFormat(), got.GetFormat()
		return err
	})
}
