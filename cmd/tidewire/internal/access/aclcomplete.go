package access

import (
	"context"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// completeRule sets up shell completion for the arguments WHO PERMISSION SUBJECT.
func completeRule(cn *cli.Connection, c *cobra.Command) {
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) (out []string, err error) {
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

// ruleNames returns the clients and roles that occur in the ACLs, sorted and each once.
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
