package apply

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ExportCommand returns `tidewire export`.
func ExportCommand(a *cli.App) *cobra.Command {
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "export",
		Short: "Print the streams, consumers, ACLs and quotas as a file for apply",
		Long: `Print the streams, consumers, ACLs and quotas as a YAML file for tidewire apply. The file has
settings only: no records, offsets or tokens. Without the admin permission, it has only the
streams and consumers that you may see.

The file lacks what apply cannot create: mirrors, and the streams and consumers of NATS
clients. A note on standard error names each of them.`,
		Example: "  tidewire export > cluster.yaml\n" +
			"  tidewire export --context staging | tidewire apply -f - --context test",
		Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			all := map[applyplan.Kind]bool{applyplan.KindConsumer: true, applyplan.KindRule: true, applyplan.KindQuota: true}
			everyStream := func(*adminv1.Stream, bool) bool { return true }
			now, err := readState(c.Context(), cn, "nothing was exported", all, everyStream)
			if err != nil {
				return err
			}
			file, notes := applyplan.Export(now)
			for _, note := range notes {
				fmt.Fprintln(a.Err, "note: "+note)
			}
			fmt.Fprint(a.Out, file.Text())
			return nil
		},
	}
	cn = a.Connection(c)
	return c
}

// readState fetches the streams of the cluster, and also its consumers, ACLs and quotas if kinds has them. what is
// the start of an error message.
//
// It fails if a partition does not report its consumers, unless needed returns false for that partition's stream.
func readState(
	ctx context.Context, cn *cli.Connection, what string, kinds map[applyplan.Kind]bool,
	needed func(st *adminv1.Stream, consumersInCatalog bool) bool,
) (*applyplan.State, error) {
	now := &applyplan.State{Keep: map[applyplan.Thing]bool{}}
	// The streams come first, because Confirmed makes the node catch up with the catalog, which also has the ACLs and
	// quotas.
	err := cn.Admin(ctx, what, func(ctx context.Context, s adminv1.StreamServiceClient) (err error) {
		now.Streams, _, err = cli.ListStreams(ctx, s, &adminv1.ListStreamsRequest{Confirmed: true})
		return err
	})
	if err == nil && kinds[applyplan.KindConsumer] {
		err = cn.Consumers(ctx, what, func(ctx context.Context, s adminv1.ConsumerServiceClient) error {
			const separate = true
			list, err := cli.ListConsumers(ctx, s, separate)
			unanswered := list.Unanswered
			for _, st := range now.Streams {
				if len(unanswered) > 0 && !needed(st, list.InCatalog) {
					ofStream := func(partition string) bool { return strings.HasPrefix(partition, st.Name+"/") }
					unanswered = slices.DeleteFunc(unanswered, ofStream)
				}
			}
			now.Consumers = list.All
			if len(unanswered) > 0 {
				return &problem.Error{
					ID:   explain.SomeConsumers,
					What: what,
					Err:  fmt.Errorf("these partitions do not tell their consumers: %s", prose.SomeNames(unanswered)),
				}
			}
			return err
		})
	}
	if err == nil && (kinds[applyplan.KindRule] || kinds[applyplan.KindQuota]) {
		err = cn.Access(ctx, what, func(ctx context.Context, s adminv1.AccessServiceClient) error {
			return readRules(ctx, cn, s, now)
		})
	}
	if err == nil && kinds[applyplan.KindQuota] {
		err = cn.Quotas(ctx, what, func(ctx context.Context, s adminv1.QuotaServiceClient) (err error) {
			now.Quotas, err = cli.ListQuotas(ctx, s)
			return err
		})
	}
	return now, err
}

// readRules stores the cluster's ACLs and the user's identity in now. It does nothing if the user may not see the
// ACLs.
func readRules(ctx context.Context, cn *cli.Connection, s adminv1.AccessServiceClient, now *applyplan.State) error {
	got, err := s.ListRules(ctx, &adminv1.ListRulesRequest{})
	if status.Code(err) == codes.PermissionDenied {
		return nil
	}
	now.Rules = nil
	for _, r := range got.GetRules() {
		rule := auth.Rule{ID: r.Id, Effect: auth.Effect(r.Effect), Who: r.Who, Subject: r.Subject, Role: r.Role}
		for _, right := range r.Rights {
			rule.Rights = append(rule.Rights, auth.Right(right))
		}
		now.Rules = append(now.Rules, rule)
	}
	if got.GetEnforced() {
		var me *adminv1.WhoAmIResponse
		me, err = s.WhoAmI(ctx, &adminv1.WhoAmIRequest{})
		now.User = strings.Join(append([]string{me.GetName()}, me.GetGroups()...), ",")
		now.OfIssuer = me.GetMethod() == auth.MethodOIDC
	}
	return err
}
