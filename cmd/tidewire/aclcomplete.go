package main

import (
	"context"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// completeAccess completes arguments with what words returns. args are those before.
func (cn *connection) completeAccess(c *cobra.Command, words func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error)) {
	c.ValidArgsFunction = func(c *cobra.Command, args []string, _ string) (out []string, _ cobra.ShellCompDirective) {
		if cn.check() != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(c.Context(), completePatience)
		defer cancel()
		_ = cn.askAdmin(ctx, func(ctx context.Context, conn *grpc.ClientConn) (err error) { // after an error there is nothing to complete
			out, err = words(ctx, conn, args)
			return err
		})
		return out, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeRule completes WHO RIGHT SUBJECT.
func (cn *connection) completeRule(c *cobra.Command) {
	cn.completeAccess(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) (out []string, err error) {
		switch len(args) {
		case 0:
			return ruleNames(ctx, conn)
		case 1:
			for _, right := range auth.Rights {
				out = append(out, string(right))
			}
		case 2:
			got, err := adminv1.NewStreamServiceClient(conn).ListStreams(ctx, &adminv1.ListStreamsRequest{PageSize: 1000})
			for _, st := range got.GetStreams() {
				out = append(out, st.Subjects...)
			}
			return out, err
		}
		return out, nil
	})
}

// ruleNames returns the clients and roles that rules name.
func ruleNames(ctx context.Context, conn *grpc.ClientConn) (names []string, err error) {
	got, err := adminv1.NewAccessServiceClient(conn).ListRules(ctx, &adminv1.ListRulesRequest{})
	for _, r := range got.GetRules() {
		names = append(names, r.Who)
		if r.Role != "" {
			names = append(names, r.Role)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}
