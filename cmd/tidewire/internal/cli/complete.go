package cli

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// CompletePatience is the timeout for a shell completion. It is short, because the user waits at a prompt.
const CompletePatience = time.Second

// CompleteStreams completes the first argument of c with the names of the cluster's streams.
func (cn *Connection) CompleteStreams(c *cobra.Command) {
	cn.CompleteFrom(c, func(st *client.Stream) []string { return []string{st.Name} })
}

// CompleteSubjects completes the first argument of c with the subjects of the streams. With publish it omits those
// with wildcards, to which a client cannot publish.
func (cn *Connection) CompleteSubjects(c *cobra.Command, publish bool) {
	cn.CompleteFrom(c, func(st *client.Stream) []string {
		if !publish {
			return st.Subjects
		}
		return slices.DeleteFunc(slices.Clone(st.Subjects), func(s string) bool { return wire.ValidSubject(s) != nil })
	})
}

// CompleteFrom completes the first argument of c with what words returns for each stream of the cluster.
func (cn *Connection) CompleteFrom(c *cobra.Command, words func(*client.Stream) []string) {
	c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
		if len(args) > 0 || cn.Check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), CompletePatience)
		defer cancel()
		cl, err := client.Connect(ctx, cn.Address(), cn.Proof.Options()...)
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer cl.Close()
		streams, _ := cl.Streams(ctx) // after an error there is nothing to complete
		for i := range streams {
			out = append(out, words(&streams[i])...)
		}
		return out, cobra.ShellCompDirectiveNoFileComp
	}
}

// CompleteNodes completes the first argument of c, and the flags, with the numbers of the nodes.
func (cn *Connection) CompleteNodes(c *cobra.Command, flags ...string) {
	nodes := func(c *cobra.Command) (out []string, _ cobra.ShellCompDirective) {
		if cn.Check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), CompletePatience)
		defer cancel()
		// After an error there is nothing to complete.
		_ = cn.AskAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) error {
			got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
			for _, n := range got.GetCluster().GetNodes() {
				out = append(out, cobra.CompletionWithDesc(strconv.FormatUint(n.Id, 10), n.Address))
			}
			return err
		})
		return out, cobra.ShellCompDirectiveNoFileComp
	}
	for _, flag := range flags {
		cn.App.CompleteFlag(c, flag, func(c *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
			return nodes(c)
		})
	}
	if c.ValidArgsFunction == nil {
		c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return nodes(c)
		}
	}
}

// CompleteWith completes the arguments of c with what words returns. words gets a connection to the admin API, and
// the arguments that the user has typed so far.
func (cn *Connection) CompleteWith(
	c *cobra.Command, words func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error),
) {
	c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
		if cn.Check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), CompletePatience)
		defer cancel()
		// After an error there is nothing to complete.
		_ = cn.AskAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			out, err = words(ctx, conn, args)
			return err
		})
		return out, cobra.ShellCompDirectiveNoFileComp
	}
}

// CompleteFlag lets f complete the values of a flag of c. Cobra keeps f, and with it all commands, until the process
// ends. A process may run any number of commands, so cobra gets f only if a shell asks for completions.
func (a *App) CompleteFlag(c *cobra.Command, flag string, f cobra.CompletionFunc) {
	if a.Completing {
		_ = c.RegisterFlagCompletionFunc(flag, f) // fails only for unknown flags
	}
}
