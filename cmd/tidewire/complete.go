package main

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

const completePatience = time.Second // somebody waits at a prompt

// completeStreams completes the first argument of c with the names of the streams there are.
func (cn *connection) completeStreams(c *cobra.Command) {
	cn.completeFrom(c, func(st *client.Stream) []string { return []string{st.Name} })
}

// completeSubjects completes it with what streams capture; published to can be a subject alone, and no filter with wildcards.
func (cn *connection) completeSubjects(c *cobra.Command, publish bool) {
	cn.completeFrom(c, func(st *client.Stream) []string {
		if !publish {
			return st.Subjects
		}
		return slices.DeleteFunc(slices.Clone(st.Subjects), func(s string) bool { return wire.ValidSubject(s) != nil })
	})
}

func (cn *connection) completeFrom(c *cobra.Command, words func(*client.Stream) []string) {
	c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
		if len(args) > 0 || cn.check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), completePatience)
		defer cancel()
		cl, err := client.Connect(ctx, cn.address(), cn.proof.options()...)
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		defer cl.Close()
		streams, _ := cl.Streams(ctx) // an error is no completion
		for i := range streams {
			out = append(out, words(&streams[i])...)
		}
		return out, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeNodes completes the first argument of c, and the flags, with the numbers of the nodes.
func (cn *connection) completeNodes(c *cobra.Command, flags ...string) {
	nodes := func(c *cobra.Command) (out []string, _ cobra.ShellCompDirective) {
		if cn.check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), completePatience)
		defer cancel()
		_ = cn.askAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) error { // an error is no completion
			got, err := adminv1.NewClusterServiceClient(conn).GetCluster(ctx, &adminv1.GetClusterRequest{})
			for _, n := range got.GetCluster().GetNodes() {
				out = append(out, cobra.CompletionWithDesc(strconv.FormatUint(n.Id, 10), n.Address))
			}
			return err
		})
		return out, cobra.ShellCompDirectiveNoFileComp
	}
	for _, flag := range flags {
		_ = c.RegisterFlagCompletionFunc(flag, func(c *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) { // fails for unknown flags alone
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

const completionLong = `Print the completion script for a shell. The script completes commands and flags, the names
and subjects of streams, the numbers of nodes, the names of contexts, and error numbers.

To install completion for every new shell:
  bash        tidewire completion bash > ~/.local/share/bash-completion/completions/tidewire
              (needs the package bash-completion)
  zsh         tidewire completion zsh > "${fpath[1]}/_tidewire"
              (needs "autoload -U compinit; compinit" in ~/.zshrc)
  fish        tidewire completion fish > ~/.config/fish/completions/tidewire.fish
  PowerShell  tidewire completion powershell >> $PROFILE

To use completion only in this shell:
  bash, zsh   source <(tidewire completion bash), or zsh instead of bash
  fish        tidewire completion fish | source`

// explainCompletion says how completion is installed.
func (a *app) explainCompletion(root *cobra.Command) {
	for _, c := range root.Commands() {
		if c.Name() == "completion" {
			c.Short, c.Long = "Print the completion script of a shell", completionLong
			c.Example = "  source <(tidewire completion bash)"
		}
	}
}
