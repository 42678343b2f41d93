package streams

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// removed is the result of stream rm and stream purge, as --json prints it.
type removed struct {
	Name    string     `json:"name" doc:"name of the stream"`
	Purged  bool       `json:"purged" doc:"the stream's data are permanently removed"`
	PurgeAt *time.Time `json:"purge_at,omitempty" doc:"when the node will remove the stream's data"`
}

func streamRmCommand(a *cli.App) *cobra.Command {
	var purge bool
	var yes cli.Answer
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "rm NAME",
		Aliases: []string{"delete"},
		Short:   "Delete a stream",
		Long: `Delete a stream. After that, clients cannot read its records. The node keeps the records on
disk for streams.delete-grace, 24 hours by default. During that time, tidewire stream
undelete brings the stream back. --purge removes the records now, which frees the space.`,
		Example: "  tidewire stream rm orders\n  tidewire stream rm orders --purge --yes",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				st, err := cl.Stream(ctx, args[0])
				if err != nil {
					return streamops.NoStream(c.Context(), cn, "stream "+args[0]+" was not deleted", args[0], err)
				}
				described := cn.Stream(c.Context(), &adminv1.GetStreamRequest{Id: st.ID})
				question := fmt.Sprintf("Delete stream %s? %s", st.Name, streamops.RemovedRecords(&st, described, purge))
				if err := cn.Confirm(c, st.Name, question, yes); err != nil {
					return err
				}
				gone, err := remove(c.Context(), cn, &st, purge)
				if err != nil {
					return err
				}
				return printRemoved(a, v, gone)
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().BoolVar(&purge, "purge", false, "remove the data from disk now, permanently")
	yes.Flag(c)
	cn.CompleteStreams(c)
	v = a.View(c, removed{})
	return c
}

// remove deletes the stream st, but not another stream that has taken its name since. With purge it also removes the
// data. Otherwise the result says until when the node keeps them.
func remove(ctx context.Context, cn *cli.Connection, st *client.Stream, purge bool) (removed, error) {
	what := "stream " + st.Name + " was not deleted"
	out := removed{Name: st.Name, Purged: purge}
	request := rand.Text()
	etag := ""
	err := cn.Admin(ctx, what, func(ctx context.Context, s adminv1.StreamServiceClient) error {
		if purge {
			_, err := s.PurgeStream(ctx, &adminv1.PurgeStreamRequest{Id: st.ID, Force: true, RequestId: request})
			return err
		}
		if etag == "" { // a repeated call must send the same etag
			got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: st.ID})
			if err != nil {
				return err
			}
			etag = got.Stream.Etag
		}
		got, err := s.DeleteStream(ctx, &adminv1.DeleteStreamRequest{Name: st.Name, Etag: etag, RequestId: request})
		if err == nil && got.Stream.GetPurgeTime() != nil {
			out.PurgeAt = prose.TimeOf(got.Stream.PurgeTime.AsTime())
		}
		return err
	})
	return out, err
}

func printRemoved(a *cli.App, v *cli.View, r removed) error {
	return v.Print(r, func() {
		switch {
		case r.Purged:
			fmt.Fprintf(a.Out, "stream %s is deleted, and its data are being removed\n", r.Name)
		case r.PurgeAt == nil:
			fmt.Fprintf(a.Out, "stream %s is deleted\n", r.Name)
		default:
			fmt.Fprintf(a.Out, "stream %s is deleted; `tidewire stream undelete %s` brings it back until %s\n"+
				"its data stay on disk until then; `tidewire stream purge %s` permanently removes them now\n",
				r.Name, r.Name, r.PurgeAt.Format(time.RFC3339), r.Name)
		}
	})
}
