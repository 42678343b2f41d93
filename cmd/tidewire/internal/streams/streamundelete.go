package streams

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// byNameOrID selects a deleted stream. Several deleted streams can have the same name, so a number can be given instead.
type byNameOrID struct {
	id   uint64
	name string
}

func (b *byNameOrID) flag(c *cobra.Command) {
	c.Flags().Uint64Var(&b.id, "id", 0, "number of the stream, instead of its name; tidewire stream ls --deleted shows it")
}

// take reads the name from args, and checks that either a name or --id is given.
func (b *byNameOrID) take(c *cobra.Command, args []string) error {
	if (len(args) == 1) == (b.id != 0) {
		return cli.Usage(c, errors.New("give either the stream's name or --id"))
	}
	if len(args) == 1 {
		b.name = args[0]
	}
	return nil
}

func (b *byNameOrID) String() string {
	if b.name != "" {
		return "stream " + b.name
	}
	return fmt.Sprintf("stream number %d", b.id)
}

func streamUndeleteCommand(a *cli.App) *cobra.Command {
	var which byNameOrID
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "undelete [NAME]",
		Short:   "Bring back a deleted stream with all its records",
		Example: "  tidewire stream undelete orders\n  tidewire stream ls --deleted",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := which.take(c, args); err != nil {
				return err
			}
			request := rand.Text()
			var now *adminv1.Stream
			failed := which.String() + " was not brought back"
			err := cn.Admin(c.Context(), failed, func(ctx context.Context, s adminv1.StreamServiceClient) error {
				st, err := which.find(ctx, s, c, failed)
				if err != nil {
					return err
				}
				got, err := s.UndeleteStream(ctx, &adminv1.UndeleteStreamRequest{
					Id:        st.Id,
					Etag:      a.StreamETag,
					RequestId: request,
				})
				if err != nil {
					return notUndeleted(err, failed, st)
				}
				now = withPartitions(ctx, s, got.Stream)
				return nil
			})
			if err != nil {
				return err
			}
			return v.Print(streamops.AdminJSON(now), func() { fmt.Fprintf(a.Out, "stream %s is back\n", now.Name) })
		},
	}
	cn = a.Connection(c)
	which.flag(c)
	completeDeleted(cn, c)
	v = a.View(c, streamops.StreamJSON{})
	return c
}

// notUndeleted turns err into a problem. If another stream has taken the name or subjects, the problem says what to do.
func notUndeleted(err error, failed string, st *adminv1.Stream) error {
	err = cli.AdminProblem(explain.StreamRequest, failed, err)
	nameTaken := explain.Wire(uint16(wire.CodeStreamExists))
	subjectTaken := explain.Wire(uint16(wire.CodeSubjectOverlap))
	if p, ok := errors.AsType[*problem.Error](err); ok && (p.ID == nameTaken || p.ID == subjectTaken) {
		p.Todo = "another stream has taken its name or subjects (`tidewire stream ls`): delete that stream first with `tidewire stream rm NAME`"
		if st.PurgeTime != nil {
			p.Todo += "; the node purges the deleted one at " + st.PurgeTime.AsTime().UTC().Format(time.RFC3339)
		}
	}
	return err
}

// find returns the deleted stream that b selects. If there is none, or more than one, the error says what to do with
// the command c.
func (b *byNameOrID) find(
	ctx context.Context, s adminv1.StreamServiceClient, c *cobra.Command, failed string,
) (*adminv1.Stream, error) {
	if b.id != 0 {
		got, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Id: b.id})
		switch {
		case err != nil:
			return nil, noneDeleted(cli.AdminProblem(explain.StreamRequest, failed, err))
		case got.Stream.DeleteTime == nil:
			return nil, notDeleted(c, failed, got.Stream.Name)
		}
		return got.Stream, nil
	}
	all, err := cli.DeletedStreams(ctx, s)
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(st *adminv1.Stream) bool { return st.Name != b.name })
	switch len(all) {
	case 1:
		return all[0], nil
	case 0:
		_, err := s.GetStream(ctx, &adminv1.GetStreamRequest{Name: b.name})
		if err == nil {
			return nil, notDeleted(c, failed, b.name)
		}
		return nil, noneDeleted(cli.AdminProblem(explain.StreamRequest, failed, err))
	}
	var which, ids []string
	for _, st := range all {
		which = append(which, fmt.Sprintf("number %d, deleted at %s",
			st.Id, st.DeleteTime.AsTime().UTC().Format(time.RFC3339)))
		ids = append(ids, fmt.Sprintf("`%s --id %d`", c.CommandPath(), st.Id))
	}
	return nil, &problem.Error{
		ID:   explain.BadRequest,
		What: failed,
		Err:  fmt.Errorf("%d deleted streams had that name: %s", len(all), strings.Join(which, "; ")),
		Todo: "choose one: " + strings.Join(ids, " or ") + "; `tidewire stream ls --deleted` shows more about them",
		Code: problem.ExitUsage,
	}
}

// notDeleted returns the error of undelete and purge for a stream that is not deleted.
func notDeleted(c *cobra.Command, failed, name string) error {
	p := &problem.Error{
		ID:   explain.NotDeleted,
		What: failed,
		Err:  fmt.Errorf("stream %s is not deleted", name),
		Todo: "nothing: the stream exists, and `tidewire stream show " + prose.QuoteArg(name) + "` shows it",
	}
	if c.Name() == "purge" {
		p.Todo = "to delete the stream and remove its data now, use `tidewire stream rm " + prose.QuoteArg(name) + " --purge`"
	}
	return p
}

// noneDeleted adds advice to err if err says that the stream does not exist.
func noneDeleted(err error) error {
	if p, ok := errors.AsType[*problem.Error](err); ok && p.ID == explain.Wire(uint16(wire.CodeUnknownStream)) {
		p.Err = errors.New("there is no such deleted stream: it may have been purged, which is permanent")
		p.Todo = "list the deleted streams with `tidewire stream ls --deleted`"
	}
	return err
}

// completeDeleted completes the first argument with the names of deleted streams.
func completeDeleted(cn *cli.Connection, c *cobra.Command) {
	c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
		if len(args) > 0 || cn.Check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), cli.CompletePatience)
		defer cancel()
		// After an error there is nothing to complete.
		_ = cn.Proof.Admin(ctx, cli.HostPorts(cn.Address())[0], func(ctx context.Context, conn *grpc.ClientConn) error {
			streams, err := cli.DeletedStreams(ctx, adminv1.NewStreamServiceClient(conn))
			for _, st := range streams {
				out = append(out, st.Name)
			}
			return err
		})
		return out, cobra.ShellCompDirectiveNoFileComp
	}
}
