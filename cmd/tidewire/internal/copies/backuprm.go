package copies

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// backupRemovedJSON is the result of backup rm.
type backupRemovedJSON struct {
	Removed []string `json:"removed" doc:"names of the removed backups"`
	Bytes   int64    `json:"bytes" doc:"bytes freed in the repository"`
}

func backupRmCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	c := &cobra.Command{
		Use:     "rm REPOSITORY BACKUP...",
		Aliases: []string{"delete"},
		Short:   "Remove backups, but no records that others need",
		Example: "  tidewire backup rm /var/backups/tidewire 20261224T020000Z",
		Args:    cobra.MinimumNArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			ctx, stop := cli.Interruptible(c.Context())
			defer stop()
			store, err := openStore(c, args[0])
			if err != nil {
				return err
			}
			if slices.Contains(args[1:], "") || slices.Contains(args[1:], "latest") {
				return cli.Usage(c, errors.New("name each backup as `tidewire backup ls` does, such as 20261224T020000Z"))
			}
			out := backupRemovedJSON{Removed: slices.Compact(slices.Sorted(slices.Values(args[1:])))}
			err = withLock(ctx, a, store, func(ctx context.Context) (err error) {
				for _, id := range out.Removed {
					if _, err := backup.Find(ctx, store, id); err != nil {
						return err
					}
				}
				out.Bytes, err = backup.Remove(ctx, store, out.Removed...)
				return err
			})
			if err != nil {
				return backupProblem("the removal is incomplete", err)
			}
			return v.Print(out, func() {
				fmt.Fprintf(a.Out, "removed %s, which frees %s\n",
					prose.Plural(len(out.Removed), "backup"), prose.Size(out.Bytes))
			})
		},
	}
	v = a.View(c, backupRemovedJSON{})
	return c
}
