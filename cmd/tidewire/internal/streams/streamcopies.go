package streams

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// copiesJSON has the places that an erasure does not reach.
type copiesJSON struct {
	Copies  []copyJSON `json:"copies,omitzero" doc:"the dead letters, mirrors and backups that may have records of the stream"`
	Partial bool       `json:"copies_partial,omitempty" doc:"there may be more: a leader is missing, or you may not see a queue"`
}

type copyJSON struct {
	Kind   string     `json:"kind" doc:"backup, mirror, mirror source, restored stream or dead letters"`
	Place  string     `json:"place" doc:"the backup repository, the other cluster, the restored stream, or the subject of the dead letters"`
	By     string     `json:"by,omitempty" doc:"the client that made the copy, or the queue that writes the dead letters"`
	Stream string     `json:"stream,omitempty" doc:"the stream that captures the dead letters"`
	Since  *time.Time `json:"since,omitempty" doc:"when the copy was first registered"`
}

func toCopiesJSON(got *adminv1.ListCopiesResponse) copiesJSON {
	out := copiesJSON{Copies: []copyJSON{}, Partial: got.GetPartial()}
	for _, c := range got.GetCopies() {
		one := copyJSON{Kind: c.Kind, Place: c.Place, By: c.By, Stream: c.Stream}
		if c.CreateTime != nil {
			one.Since = prose.TimeOf(c.CreateTime.AsTime())
		}
		out.Copies = append(out.Copies, one)
	}
	return out
}

func (c *copyJSON) text() string {
	text := c.Kind + ": " + c.Place
	if c.Stream != "" {
		text += " in stream " + c.Stream
	}
	switch {
	case c.By == "":
	case c.Since == nil:
		text += ", from queue " + c.By
	default:
		text += ", by " + c.By + " since " + c.Since.Format(time.DateOnly)
	}
	return prose.Printable(text)
}

// write prints the copies below a heading, and nothing if it is known that there are none.
func (c *copiesJSON) write(w io.Writer, heading string) {
	if len(c.Copies) > 0 || c.Partial {
		fmt.Fprintln(w, heading)
	}
	for _, one := range c.Copies {
		fmt.Fprintln(w, "  "+one.text())
	}
	if c.Partial {
		fmt.Fprintln(w, "  (this list is incomplete: a leader is missing, or you may not see a queue)")
	}
}

func streamCopiesCommand(a *cli.App) *cobra.Command {
	var forget string
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "copies NAME",
		Short: "List the backups, mirrors and dead letters of a stream",
		Long: `List the backups, mirrors and dead letters that may have records of a stream. An erasure does
not reach them. The command needs the permission to erase.

A backup repository or a mirror stays in the list after you have deleted it. --forget removes
it from the list, and deletes no records.`,
		Example: "  tidewire stream copies users\n  tidewire stream copies users --forget /var/backups/old",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			name := args[0]
			failed := "cannot list the copies of stream " + name
			if c.Flags().Changed("forget") {
				if forget == "" {
					return cli.Usage(c, errors.New("--forget is empty"))
				}
				if err := forgetCopy(c.Context(), cn, name, forget); err != nil {
					return err
				}
			}
			var out copiesJSON
			if err := cn.Backups(c.Context(), failed, func(ctx context.Context, s adminv1.BackupServiceClient) error {
				got, err := s.ListCopies(ctx, &adminv1.ListCopiesRequest{Name: name})
				out = toCopiesJSON(got)
				return err
			}); err != nil {
				return streamops.NoStream(c.Context(), cn, failed, name, err)
			}
			return v.Print(out, func() {
				out.write(a.Out, "these may have records of stream "+name+":")
				if len(out.Copies) == 0 && !out.Partial {
					fmt.Fprintf(a.Out, "stream %s has no known copies\n", name)
				}
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().StringVar(&forget, "forget", "", "first remove the copy at this `PLACE` from the list")
	cn.CompleteStreams(c)
	v = a.View(c, copiesJSON{})
	return c
}

func forgetCopy(ctx context.Context, cn *cli.Connection, stream, place string) error {
	const failed = "no copy was forgotten"
	var got *adminv1.ForgetCopyResponse
	if err := cn.Backups(ctx, failed, func(ctx context.Context, s adminv1.BackupServiceClient) (err error) {
		got, err = s.ForgetCopy(ctx, &adminv1.ForgetCopyRequest{Name: stream, Place: place})
		return err
	}); err != nil {
		return streamops.NoStream(ctx, cn, failed, stream, err)
	}
	if !got.Found {
		return &problem.Error{
			ID:   explain.StreamRequest,
			What: failed,
			Err:  fmt.Errorf("stream %s has no backup, mirror or restored stream at %q", stream, place),
			Todo: "give the place as `tidewire stream copies " + prose.QuoteArg(stream) + "` shows it",
		}
	}
	return nil
}
