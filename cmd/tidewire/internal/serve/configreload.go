package serve

import (
	"context"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const configReloadLong = `Tell a running node to read its configuration file again. The node keeps the environment and
flags from its start. It applies all changed settings that can change while it runs, or none
if the configuration has a mistake. SIGHUP does the same. If you give several addresses, the
command asks the first node that answers.`

// reloadedJSON is the result of a reload, as --json prints it.
type reloadedJSON struct {
	Changed       []string `json:"changed" doc:"changed settings that the node has applied"`
	RestartNeeded []string `json:"restart_needed" doc:"changed settings that need a restart of the node"`
}

func configReloadCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "reload",
		Short:   "Tell a running node to read its configuration again",
		Long:    configReloadLong,
		Example: "  tidewire config check /etc/tidewire/tidewire.yaml && tidewire config reload",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			out := reloadedJSON{Changed: []string{}, RestartNeeded: []string{}}
			var now map[string]string
			err := cn.AdminCall(c.Context(), explain.NodeRequest, "the configuration was not reloaded",
				func(ctx context.Context, conn *grpc.ClientConn) error {
					service := adminv1.NewConfigServiceClient(conn)
					got, err := service.ReloadConfig(ctx, &adminv1.ReloadConfigRequest{})
					if err != nil {
						return err
					}
					out.Changed = append(out.Changed, got.Changed...)
					out.RestartNeeded = append(out.RestartNeeded, got.RestartNeeded...)
					now = map[string]string{}
					// The reload succeeded even if this fails.
					settings, _ := service.GetConfig(ctx, &adminv1.GetConfigRequest{})
					for _, s := range settings.GetSettings() {
						now[s.Key] = s.Value
					}
					return nil
				})
			if err != nil {
				return err
			}
			return v.Print(out, func() { printReloaded(a, out, now) })
		},
	}
	cn = a.Connection(c)
	v = a.View(c, reloadedJSON{})
	return c
}

func printReloaded(a *cli.App, r reloadedJSON, now map[string]string) {
	var rows [][]string
	for _, key := range r.Changed {
		rows = append(rows, []string{key, "changed", "now " + prose.OrDash(now[key])})
	}
	for _, key := range r.RestartNeeded {
		rows = append(rows, []string{key, "needs a restart", "still " + prose.OrDash(now[key])})
	}
	if len(rows) == 0 {
		rows = [][]string{{"nothing changed"}}
	}
	a.Table(rows)
}
