package streams

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// purged is the result of stream purge, as --json prints it.
type purged struct {
	Name    string `json:"name" doc:"name of the stream"`
	Purged  bool   `json:"purged" doc:"all data of the stream are permanently removed"`
	Records uint64 `json:"records,omitempty" doc:"records that were erased; with --dry-run, that would be erased"`
	Bytes   uint64 `json:"bytes,omitempty" doc:"size of these records"`
	AtLeast bool   `json:"at_least,omitempty" doc:"there are more such records than the command has counted"`
	AtMost  bool   `json:"at_most,omitempty" doc:"records is an upper limit: there were too many to count them one by one"`
	copiesJSON
}

func (p *purged) text() string {
	text := fmt.Sprintf("%s (%s)", prose.Plural(p.Records, "record"), prose.Size(p.Bytes))
	if p.AtLeast {
		text = "at least " + text
	}
	return prose.AtMost(p.AtMost && !p.AtLeast, text)
}

func streamPurgeCommand(a *cli.App) *cobra.Command {
	var which byNameOrID
	var records eraseFlags
	var yes cli.Answer
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "purge [NAME]",
		Short: "Permanently remove a deleted stream, or records of a stream",
		Long: `Permanently remove the data of a deleted stream now, before its purge time. The command
refuses a stream that is not deleted; tidewire stream rm NAME --purge deletes and purges.
Confirm with the stream's name, typed or as --yes=NAME, also if you give --id.

With --subject, --key or --before, permanently erase single records of a stream that is in use. A
record is erased if it matches all these flags. The command first shows how many records match.
Then it waits until no replica has them on its disk any more. If a node is down, the command
names it, and the node erases the records when it is back. Records published after the command
begins are kept. The command names the dead letters, mirrors and backups that may still have a
copy.`,
		Example: "  tidewire stream purge orders\n  tidewire stream purge --id 7 --yes\n" +
			"  tidewire stream purge users --key 4711 --dry-run\n  tidewire stream purge logs --subject 'logs.debug.>' --before 7d",
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := which.take(c, args); err != nil {
				return err
			}
			if records.given(c) {
				if which.name == "" {
					return cli.Usage(c, errors.New("to erase records, give the stream's name"))
				}
				return erase(cn, c, v, &records, which.name, yes)
			}
			failed := which.String() + " was not purged"
			var gone *adminv1.Stream
			err := cn.Admin(c.Context(), failed, func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
				gone, err = which.find(ctx, s, c, failed)
				return err
			})
			if err != nil {
				return err
			}
			question := fmt.Sprintf("Purge stream %s, number %d, deleted at %s? This permanently removes its data (%s).",
				gone.Name, gone.Id,
				gone.DeleteTime.AsTime().UTC().Format(time.RFC3339),
				prose.Size(gone.DeletedBytes)+streamops.ArchivedText(gone))
			if err := cn.Confirm(c, gone.Name, question, yes); err != nil {
				return err
			}
			request := rand.Text()
			err = cn.Admin(c.Context(), failed, func(ctx context.Context, s adminv1.StreamServiceClient) error {
				_, err := s.PurgeStream(ctx, &adminv1.PurgeStreamRequest{Id: gone.Id, RequestId: request})
				return err
			})
			if err != nil {
				return err
			}
			return v.Print(purged{Name: gone.Name, Purged: true}, func() {
				fmt.Fprintf(a.Out, "stream %s is purged: its data are being removed\n", gone.Name)
			})
		},
	}
	cn = a.Connection(c)
	which.flag(c)
	records.flags(c)
	a.ProgressFlags(c)
	yes.Flag(c)
	completePurge(cn, c, &records)
	v = a.View(c, purged{})
	return c
}

// completePurge completes the names of deleted streams or, after flags that choose records, of the others.
func completePurge(cn *cli.Connection, c *cobra.Command, records *eraseFlags) {
	cn.CompleteStreams(c)
	living := c.ValidArgsFunction
	completeDeleted(cn, c)
	deleted := c.ValidArgsFunction
	c.ValidArgsFunction = func(c *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
		if records.given(c) {
			return living(c, args, word)
		}
		return deleted(c, args, word)
	}
}
