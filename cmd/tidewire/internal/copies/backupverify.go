package copies

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// verifiedJSON is the result of backup verify.
type verifiedJSON struct {
	ID     string         `json:"id" doc:"name of the backup"`
	OK     bool           `json:"ok" doc:"all parts are there and unchanged"`
	Bytes  int64          `json:"bytes" doc:"size of the parts"`
	Faults []backup.Fault `json:"faults" doc:"parts that are missing or were changed"`
	Notes  []string       `json:"notes,omitempty" doc:"records that the cluster had lost before the backup"`
}

func backupVerifyCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var quick bool
	c := &cobra.Command{
		Use:   "verify REPOSITORY [BACKUP]",
		Short: "Check that a backup is intact, by default the newest",
		Long: `Check that all parts of a backup exist and were not changed. This reads every byte. With
--quick, it only checks that each part exists and has the right size.

The exit code is 0 if the backup is intact, and 1 if it is corrupt. The output names corrupt
parts by stream, partition and offsets.`,
		Example: "  tidewire backup verify /var/backups/tidewire\n" +
			"  tidewire backup verify --quick 's3://backups/tidewire?region=eu-central-1'",
		Args: cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			store, err := openStore(c, args[0])
			if err != nil {
				return err
			}
			m, err := loadBackup(ctx, store, backupArg(args))
			if err != nil {
				return backupProblem("the backup cannot be checked", err)
			}
			summary := toBackupJSON(m)
			var progress backup.Progress
			bar := a.Progress("checking", summary.Bytes, func() (int64, string) {
				return progress.Done.Load(), prose.Size(progress.Done.Load())
			})
			faults, err := m.Verify(ctx, store, quick, &progress)
			bar.Stop()
			if err != nil {
				return backupProblem("the backup could not be checked to the end", err)
			}
			out := verifiedJSON{
				ID:     m.ID,
				OK:     len(faults) == 0,
				Bytes:  summary.Bytes,
				Faults: append([]backup.Fault{}, faults...), // [] in JSON, not null
			}
			noteLosses(m.Streams, noter(a, &out.Notes))
			err = v.Print(out, func() {
				for i := range faults {
					fmt.Fprintln(a.Out, a.Bad("corrupt:"), faults[i].Error())
				}
				if len(faults) == 0 {
					how := "every byte was read"
					if quick {
						how = "only the sizes were checked"
					}
					fmt.Fprintf(a.Out, "backup %s is intact: %s in %s, %s; %s\n",
						m.ID, prose.Plural(summary.Records, "record"), prose.Plural(len(m.Streams), "stream"),
						prose.Size(summary.Bytes)+withConsumers(summary.Consumers), how)
				}
			})
			if err == nil && len(faults) > 0 {
				return &problem.Error{
					ID: explain.DamagedBackup,
					What: fmt.Sprintf("%s of backup %s %s missing or changed",
						prose.Plural(len(faults), "part"), m.ID, isOrAre(len(faults))),
				}
			}
			return err
		},
	}
	c.Flags().BoolVar(&quick, "quick", false, "only check that each part exists and has the right size")
	a.ProgressFlags(c)
	v = a.View(c, verifiedJSON{})
	return c
}

func isOrAre(n int) string {
	if n == 1 {
		return "is"
	}
	return "are"
}
