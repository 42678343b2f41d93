package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

type upgradeJSON struct {
	Previous uint32 `json:"previous_format" doc:"data format before the command; it equals format if there was nothing to wait for"`
	Format   uint32 `json:"format" doc:"data format that the cluster uses now, or is ready for"`
	DryRun   bool   `json:"dry_run" doc:"the command has only checked"`
}

// upgradePause is how long the command waits before it asks for the format again.
const upgradePause = 200 * time.Millisecond

func clusterUpgradeCommand(a *cli.App) *cobra.Command {
	var j upgradeJSON
	c := &cobra.Command{
		Use:   "upgrade",
		Short: "Wait until the cluster uses the newest data format",
		Long: `Wait until the cluster uses the newest data format, or say what holds it back. The command
changes nothing. A cluster begins the format by itself, once all nodes run a build that has it,
all are up, and none has the setting cluster.max-format.`,
		Example: "  tidewire cluster upgrade\n  tidewire cluster upgrade --dry-run",
		Args:    cobra.NoArgs,
	}
	cn := a.Connection(c)
	v := a.View(c, j)
	new(cli.Answer).FlagFor(c, "cluster")
	c.Flags().Lookup("yes").Usage = "has no effect, because the command asks nothing"
	c.Flags().BoolVar(&j.DryRun, "dry-run", false, "only check whether the nodes are ready, and do not wait")
	c.RunE = func(c *cobra.Command, _ []string) error {
		const failed = "the cluster does not use the newest data format"
		if err := cn.AdminCall(c.Context(), explain.NodeRequest, failed, j.await); err != nil {
			return err
		}
		text := "the cluster uses data format %d now\n"
		switch {
		case j.Previous == j.Format:
			text = "the cluster already uses data format %d\n"
		case j.DryRun:
			text = "all nodes are ready for data format %d\n"
		}
		return v.Print(j, func() { fmt.Fprintf(a.Out, text, j.Format) })
	}
	return c
}

// await asks a node until the cluster uses the newest format. With DryRun, it asks once.
func (j *upgradeJSON) await(ctx context.Context, conn *grpc.ClientConn) error {
	service := adminv1.NewUpgradeServiceClient(conn)
	for {
		got, err := service.UpgradeCluster(ctx, &adminv1.UpgradeClusterRequest{ValidateOnly: true})
		if err != nil {
			return err
		}
		j.Previous = cmp.Or(j.Previous, got.PreviousFormat)
		j.Format = got.Format
		if got.PreviousFormat == got.Format || j.DryRun {
			return nil
		}
		if got.Format <= catalog.FloorFormat {
			return errors.New("the node that answered runs 0.3.0, which begins no format by itself: upgrade the nodes")
		}
		select {
		case <-time.After(upgradePause):
		case <-ctx.Done(): // the next call returns the error of ctx
		}
	}
}
