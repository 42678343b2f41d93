package examine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/problem"
)

const healthLong = `Show whether a node is ready, with the result of each of its checks. If you give several
addresses, the command asks all of them, and all must be ready.

For scripts, --quiet prints nothing, and --wait asks again until the node is ready or the
time is over.

Exit codes: 0 ready, 1 not ready or no answer, 2 wrong usage.`

const healthExample = `  tidewire health
  tidewire health --quiet || echo 'not ready'
  tidewire health --quiet --wait 30s && tidewire pub orders.new 'hello'`

// HealthCommand returns `tidewire health`.
func HealthCommand(a *cli.App) *cobra.Command {
	var quiet bool
	var wait time.Duration
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "health",
		Short:   "Show whether a node is ready",
		Long:    healthLong,
		Example: healthExample,
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if wait < 0 || cn.Timeout <= 0 {
				return cli.Usage(c, errors.New("--wait must not be below 0, and --timeout must be above it"))
			}
			if err := cn.Check(); err != nil {
				return err
			}
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			if !quiet {
				cn.Remind()
			}
			nodes, err := waitReady(ctx, cn.Proof, cli.HostPorts(cn.Address()), cn.Timeout, wait)
			if quiet {
				if err != nil {
					return problem.Silent(problem.ExitError)
				}
				return nil
			}
			if printErr := v.Print(nodes, func() { showHealth(a, nodes) }); printErr != nil {
				return printErr
			}
			return err
		},
	}
	cn = a.Connection(c)
	c.Flags().BoolVarP(&quiet, "quiet", "q", false, "print nothing; the exit code has the result")
	c.Flags().DurationVar(&wait, "wait", 0, "ask again until the node is ready, for at most `DURATION`")
	v = a.View(c, []cli.HealthJSON{})
	return c
}

// waitReady asks all nodes, at least once, until all are ready or the time wait is over. The error is that of the first
// node that is not ready.
func waitReady(
	ctx context.Context, p *cli.Proof, addresses []string, timeout, wait time.Duration,
) ([]cli.HealthJSON, error) {
	deadline := time.Now().Add(wait)
	for {
		var nodes []cli.HealthJSON
		var first error
		for _, address := range addresses {
			h := p.Health(ctx, address, timeout)
			if first == nil {
				first = h.Problem()
			}
			nodes = append(nodes, h)
		}
		left := time.Until(deadline)
		if first == nil || left <= 0 {
			return nodes, first
		}
		if !backoff.Sleep(ctx, min(left, cli.HealthAgain)) {
			return nodes, first
		}
	}
}

func showHealth(a *cli.App, nodes []cli.HealthJSON) {
	for _, h := range nodes {
		switch {
		case h.Refuses():
			fmt.Fprintf(a.Out, "%s %s\n", h.Address, a.Bad("refuses the connection"))
			continue
		case h.Err != nil:
			fmt.Fprintf(a.Out, "%s %s\n", h.Address, a.Bad("does not answer"))
			continue
		case h.Ready:
			fmt.Fprintf(a.Out, "%s is ready\n", h.Address)
		default:
			fmt.Fprintf(a.Out, "%s is %s\n", h.Address, a.Bad("not ready"))
		}
		var rows [][]string
		for _, c := range h.Checks {
			state := "ok"
			if !c.OK {
				state = "fails"
			}
			rows = append(rows, []string{"  " + c.Name, state, cmp.Or(c.Reason, a.Bad(c.Note))})
		}
		a.Table(rows)
	}
}
