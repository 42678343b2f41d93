package examine

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/inspect"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const logLong = `Examine the logs of a stopped node. DIR is the node's data directory, or the directory of one
log in it, such as DIR/catalog or DIR/partitions/1. The command only reads the files and
changes nothing. It refuses a directory that a running node uses.`

const logExitCodes = `

Exit codes:
  0   no corruption
  1   data are corrupt or missing
  2   wrong usage
  66  cannot read DIR: it does not exist, is not a data directory, or needs other permissions
  75  a node runs on the directory`

// LogCommand returns `tidewire log`.
func LogCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "log",
		Short:   "Examine a stopped node's data",
		Long:    logLong,
		Example: "  tidewire log verify ./tidewire-data\n  tidewire log dump ./tidewire-data/partitions/1 --limit 10",
	}
	c.AddCommand(logVerifyCommand(a), logDumpCommand(a))
	return c
}

// readProgress shows how much is read, in bytes with their rate.
func readProgress(a *cli.App, r *inspect.Progress, verb string) *cli.Progress {
	began := time.Now()
	return a.Progress(verb, r.Total, func() (int64, string) {
		n := r.Done()
		return n, fmt.Sprintf("%s of %s, %s/s", prose.Size(n), prose.Size(r.Total),
			prose.Size(int64(float64(n)/max(time.Since(began).Seconds(), 0.001))))
	})
}
