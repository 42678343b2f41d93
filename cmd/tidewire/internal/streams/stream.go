package streams

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const streamLong = `A stream captures subjects and stores their records in one or more partitions. Two streams
never capture the same subject.`

// Command returns `tidewire stream`.
func Command(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "stream",
		Aliases: []string{"streams"},
		Short:   "List, create, change and delete streams",
		Long:    streamLong,
		Example: "  tidewire stream ls\n  tidewire stream create orders --partitions 4 --max-age 30d\n  tidewire stream show orders",
	}
	c.AddCommand(streamLsCommand(a), streamCreateCommand(a), streamShowCommand(a), streamEditCommand(a), streamRmCommand(a),
		streamUndeleteCommand(a), streamPurgeCommand(a), streamCopiesCommand(a))
	return c
}

func streamLsCommand(a *cli.App) *cobra.Command {
	var names, deleted bool
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the streams",
		Example: "  tidewire stream ls\n  tidewire stream ls --names | xargs -n1 tidewire stream show",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			if names && !v.Is(cli.FormatText) {
				return cli.Usage(c, errors.New("--names and --output exclude each other"))
			}
			if deleted {
				return listDeleted(a, c, cn, v, names)
			}
			return cn.Call(c.Context(), func(ctx context.Context, cl *client.Client) error {
				streams, err := cl.Streams(ctx)
				if err != nil {
					return &problem.Error{ID: explain.StreamRequest, What: "cannot list the streams", Err: err}
				}
				a.WarnUnreachable(cl)
				return printStreams(c.Context(), a, cn, v, streams, names)
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().BoolVar(&deleted, "deleted", false, "list the deleted streams that are not purged yet")
	v = a.View(c, []streamops.StreamJSON{})
	c.Flags().BoolVarP(&names, "names", "n", false, "print only the names, one on each line")
	return c
}

// adminStreams returns the streams by id, as the admin API describes them. It has details that the native protocol
// lacks. If the admin API does not answer, the result is empty.
func adminStreams(ctx context.Context, cn *cli.Connection) map[uint64]*adminv1.Stream {
	out := make(map[uint64]*adminv1.Stream)
	_ = cn.Admin(ctx, "", func(ctx context.Context, s adminv1.StreamServiceClient) error {
		all, _, err := cli.ListStreams(ctx, s, &adminv1.ListStreamsRequest{ShowPartitions: true})
		for _, st := range all {
			out[st.Id] = st
		}
		return err
	})
	return out
}

func printStreams(
	ctx context.Context, a *cli.App, cn *cli.Connection, v *cli.View, streams []client.Stream, names bool,
) error {
	out := []streamops.StreamJSON{}
	described := adminStreams(ctx, cn)
	for i := range streams {
		st := streamops.ToJSON(&streams[i])
		st.Finished = described[st.ID].GetRemovesFinished()
		st.SetSettings(described[st.ID])
		st.SetRole(described[st.ID])
		st.SetExact(described[st.ID])
		out = append(out, st)
	}
	return v.Print(out, func() {
		switch {
		case names:
			for i := range streams {
				fmt.Fprintln(a.Out, streams[i].Name)
			}
		case len(streams) == 0:
			which := ""
			if cn.Proof != nil { // the node leaves out streams to which the user has no right
				which = " that you may see"
			}
			fmt.Fprintf(a.Err, "there are no streams%s; create one with `tidewire stream create NAME`\n", which)
			if n := len(streamops.Deleted(ctx, cn)); n > 0 {
				fmt.Fprintf(a.Err, "%s deleted and not yet purged: see `tidewire stream ls --deleted`\n",
					prose.Numbered(n, "stream is", "streams are"))
			}
		default:
			a.Headed(streamRows(streams, out, described, v.Wide()))
		}
	})
}

func streamRows(
	streams []client.Stream, shown []streamops.StreamJSON, described map[uint64]*adminv1.Stream, wide bool,
) [][]string {
	rows := [][]string{{"NAME", "SUBJECTS", "PARTITIONS", "RECORDS", "ON DISK", "KEEPS"}}
	if wide {
		rows[0] = append(rows[0], "ID", "REPLICAS", "CREATED")
	}
	roles := diagnose.SumMirrors(slices.Collect(maps.Values(described))...) != nil
	if roles {
		rows[0] = append(rows[0], "ROLE")
	}
	for i := range streams {
		st := &streams[i]
		more := described[streams[i].ID]
		row := []string{st.Name, strings.Join(st.Subjects, " "), strconv.Itoa(len(st.Partitions)),
			recordsOf(st, &shown[i]), bytesOf(st),
			streamops.RetentionText(st, more.GetKeepLatest(),
				more.GetKeepsWhenFull()) + streamops.UntilFinished(more.GetRemovesFinished()) +
				streamops.OfEachSubject(streamops.PerSubject(more))}
		if wide {
			row = append(row, strconv.FormatUint(st.ID, 10), strconv.Itoa(st.Replicas),
				st.Created.UTC().Format(time.RFC3339))
		}
		if roles {
			row = append(row, prose.OrDash(diagnose.SumMirrors(more).Describe(time.Now())))
		}
		rows = append(rows, row)
	}
	return rows
}

func listDeleted(a *cli.App, c *cobra.Command, cn *cli.Connection, v *cli.View, names bool) error {
	var streams []*adminv1.Stream
	err := cn.Admin(c.Context(), "cannot list the streams",
		func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
			streams, err = cli.DeletedStreams(ctx, s)
			return err
		})
	if err != nil {
		return err
	}
	out := []streamops.StreamJSON{}
	rows := [][]string{{"NAME", "ID", "SUBJECTS", "ON DISK", "DELETED", "PURGE AT"}}
	for _, st := range streams {
		j := streamops.AdminJSON(st)
		out = append(out, j)
		rows = append(rows,
			[]string{j.Name, strconv.FormatUint(j.ID, 10), strings.Join(j.Subjects, " "), prose.Size(j.Bytes),
				j.DeletedAt.Format(time.RFC3339), j.PurgeAt.Format(time.RFC3339)})
	}
	return v.Print(out, func() {
		switch {
		case names:
			for _, j := range out {
				fmt.Fprintln(a.Out, j.Name)
			}
		case len(out) == 0:
			fmt.Fprintln(a.Err, "there are no deleted streams")
		default:
			a.Headed(rows)
		}
	})
}

func recordsOf(st *client.Stream, j *streamops.StreamJSON) string {
	return qualifySum(st, prose.AtMost(j.AtMost, prose.Count(j.Records)))
}

func bytesOf(st *client.Stream) string { return qualifySum(st, prose.Size(st.Bytes())) }

// qualifySum returns the text of a sum over all partitions, with a note if some of them are not known. It returns "?"
// if none is.
func qualifySum(st *client.Stream, sum string) string {
	switch n := streamops.UnknownPartitions(st); n {
	case 0:
		return sum
	case len(st.Partitions):
		return "?"
	default:
		return fmt.Sprintf("%s (%s not known)", sum, prose.Plural(n, "partition"))
	}
}
