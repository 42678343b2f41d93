package examine

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/errorinfo"
	"github.com/tidewire/tidewire/internal/text/explain"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const forecastLong = `Show when a partition loses its majority because disks fill, which consumer loses records
first, and whether the peak of the next day fits. If a disk fills, show the smallest changes
that prevent it.

15 seconds after its start, a node forecasts from the current rate. It switches to a model
learned from up to eight weeks of traffic whenever that has been more accurate. BASIS says which
it is.

A range holds with a probability of about 80%. PROVEN is the highest rate that the node has
stored without trouble; it may be able to store more. ERROR is the mean error of the node's
forecasts of the last two weeks.

--if changes nothing. It shows what would happen, and may be given several times:
  lose-node=3              node 3 is lost; its replicas are copied to spare nodes
  add-nodes=1              a node like the smallest is added; the replicas are spread again
  traffic=2x               all streams get twice their traffic
  keep=orders:2x           stream orders keeps its records twice as long
  keep=orders:7d           stream orders keeps its records for 7 days
  max-bytes=orders:10GiB   each partition of stream orders keeps 10 GiB
  tier-bytes=orders:1GiB   each keeps 1 GiB on disk, and the rest in tiered storage
  add-disk=2:50GiB         the disk of node 2 has 50 GiB more`

const forecastExample = `  tidewire forecast
  tidewire forecast --if lose-node=3
  tidewire forecast --if traffic=2x --if keep=orders:12h
  tidewire forecast -o json | jq '.[] | select(.disk.full != null) | .node'`

// ForecastCommand returns `tidewire forecast`.
func ForecastCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	var ifs []string
	c := &cobra.Command{
		Use:     "forecast",
		Short:   "Show when disks are full and whether consumers catch up",
		Long:    forecastLong,
		Args:    cobra.NoArgs,
		Example: forecastExample,
		RunE: func(c *cobra.Command, _ []string) error {
			request := new(adminv1.GetClusterForecastRequest)
			for _, text := range ifs {
				one, err := parseIf(text)
				if err != nil {
					return cli.Usage(c, err)
				}
				request.Assumptions = append(request.Assumptions, one)
			}
			var out *adminv1.GetClusterForecastResponse
			err := cn.AdminCall(c.Context(), explain.NodeRequest, "there is no forecast",
				func(ctx context.Context, conn *grpc.ClientConn) (err error) {
					out, err = adminv1.NewForecastServiceClient(conn).GetClusterForecast(ctx, request)
					if status.Code(err) == codes.InvalidArgument {
						return cli.Usage(c, errors.New("--if: "+errorinfo.Decode(err).What))
					}
					return err
				})
			if err != nil {
				return err
			}
			if out.SizeFix != nil {
				out.Fixes = append(out.Fixes, out.SizeFix)
			}
			return v.Print(toForecastJSON(out), func() { showForecast(a, out, request.Assumptions, time.Now()) })
		},
	}
	c.Flags().StringArrayVar(&ifs, "if", nil,
		"show what would happen after this `CHANGE`, such as traffic=2x; may be repeated")
	cn = a.Connection(c)
	v = a.View(c, []forecastJSON{})
	completeIf(cn, c)
	return c
}
