package access

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/applyplan"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const quotaLong = `A quota limits what a client may use, or all members of a role together. A client is held to
its own quota and to those of all its roles. Without a quota, it has no limits.

A client that reaches a rate is throttled. A client that reaches another limit gets an error
that names the quota.

WHO is the name in a client's certificate or token, or a role. A change takes effect on all nodes
within seconds, also for clients that are connected.`

// QuotaCommand returns `tidewire quota`.
func QuotaCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "quota",
		Short:   "Limit what a client or a role may use",
		Long:    quotaLong,
		Example: "  tidewire quota set shop --publish-bytes 1MiB --streams 10\n  tidewire quota ls\n  tidewire quota rm shop",
	}
	c.AddCommand(quotaSetCommand(a), quotaLsCommand(a), quotaRmCommand(a))
	return c
}

// quotaJSON is a quota as --json prints it.
type quotaJSON struct {
	Who    string           `json:"who" doc:"client or role that has the quota"`
	Limits []quotaLimitJSON `json:"limits" doc:"the limits that are set"`
}

type quotaLimitJSON struct {
	Name    string  `json:"name" doc:"publish_bytes, publish_records, read_bytes, read_records, connections, subscriptions, streams, consumers or stored_bytes"`
	Limit   uint64  `json:"limit" doc:"the limit; the first four count for each second"`
	Used    *uint64 `json:"used,omitempty" doc:"how much is in use; only quota ls tells it"`
	Reached bool    `json:"reached,omitempty" doc:"the limit has throttled or refused a client in the last minute; only quota ls tells it"`

	kind auth.Limit
}

func toQuotaJSON(q *adminv1.Quota) quotaJSON {
	out := quotaJSON{Who: q.Who, Limits: []quotaLimitJSON{}}
	used := applyplan.Amounts(q.Used)
	for i, n := range applyplan.Amounts(q.Limits) {
		if n == 0 {
			continue
		}
		l := quotaLimitJSON{Name: auth.Limit(i).String(), Limit: n, kind: auth.Limit(i)}
		if q.Used != nil {
			l.Used = &used[i]
			l.Reached = slices.Contains(q.Reached, l.Name)
		}
		out.Limits = append(out.Limits, l)
	}
	return out
}

// String returns the quota in words.
func (q quotaJSON) String() string {
	var limits []string
	for _, l := range q.Limits {
		limits = append(limits, l.Name+" "+cli.QuotaText(l.kind, l.Limit))
	}
	return "quota of " + q.Who + ": " + strings.Join(limits, ", ")
}

// noteNoQuotas tells the user that the node does not enforce quotas.
func noteNoQuotas(a *cli.App, enforced bool) {
	if !enforced {
		fmt.Fprintln(a.Err,
			"note: this node has no certificates, so it does not know its clients and does not use the quotas yet")
	}
}

// limitFlag is the flag of one limit.
type limitFlag struct {
	kind  auth.Limit
	value uint64
	given bool
}

func (f *limitFlag) Type() string { return "LIMIT" }

func (f *limitFlag) String() string {
	if !f.given {
		return ""
	}
	return applyplan.LimitText(f.kind, f.value)
}

func (f *limitFlag) Set(s string) (err error) {
	f.value, err = applyplan.ParseLimit(f.kind, s)
	f.given = true
	return err
}

var limitUsage = [len(auth.Amounts{})]string{
	auth.PublishBytes:   "publish at most this many `BYTES` per second across the cluster, such as 1MiB",
	auth.PublishRecords: "publish at most `N` records per second across the cluster",
	auth.ReadBytes:      "read at most this many `BYTES` per second across the cluster",
	auth.ReadRecords:    "read at most `N` records per second across the cluster",
	auth.Connections:    "have at most `N` connections to each node",
	auth.Subscriptions:  "have at most `N` subscriptions at each node",
	auth.Streams:        "have at most `N` streams",
	auth.Consumers:      "have at most `N` consumers",
	auth.StoredBytes:    "store at most this many `BYTES`, such as 10GiB; replicas count once",
}

func quotaSetCommand(a *cli.App) *cobra.Command {
	var flags [len(limitUsage)]limitFlag
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "set WHO",
		Short: "Set limits of a client or a role",
		Long: `Set limits of a client or a role. The limits that you do not give stay as they are. The value
none, or 0, takes a limit away. A quota without any limit is removed.`,
		Example: "  tidewire quota set shop --publish-bytes 1MiB --connections 100 --stored-bytes 10GiB\n  tidewire quota set shop --connections none",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if !slices.ContainsFunc(flags[:], func(f limitFlag) bool { return f.given }) {
				return cli.Usage(c,
					errors.New("there is nothing to set: give at least one limit, such as --publish-bytes 1MiB"))
			}
			asked := auth.Quota{Who: args[0]}
			for l, f := range flags {
				asked.Limits[l] = max(f.value, 1) // Check refuses a quota without limits
			}
			if err := asked.Check(); err != nil {
				return cli.Usage(c, err)
			}
			q := auth.Quota{Who: asked.Who}
			enforced := true
			err := cn.Quotas(c.Context(), "the quota was not set",
				func(ctx context.Context, s adminv1.QuotaServiceClient) error {
					got, err := s.ListQuotas(ctx, &adminv1.ListQuotasRequest{Who: q.Who})
					if err != nil {
						return err
					}
					enforced = got.Enforced
					q.Limits = applyplan.Amounts(cli.QuotaOf(got.Quotas, q.Who).GetLimits())
					for l, f := range flags {
						if f.given {
							q.Limits[l] = f.value
						}
					}
					return cli.PutQuota(ctx, s, q)
				})
			if err != nil {
				return err
			}
			noteNoQuotas(a, enforced)
			out := toQuotaJSON(applyplan.QuotaMessage(q))
			return v.Print(out, func() {
				if len(out.Limits) == 0 {
					fmt.Fprintf(a.Out, "%s has no quota\n", q.Who)
					return
				}
				fmt.Fprintln(a.Out, out)
			})
		},
	}
	cn = a.Connection(c)
	for l := range flags {
		flags[l].kind = auth.Limit(l)
		name := strings.ReplaceAll(flags[l].kind.String(), "_", "-")
		c.Flags().Var(&flags[l], name, limitUsage[l])
		a.CompleteFlag(c, name, cobra.FixedCompletions([]string{"none"}, cobra.ShellCompDirectiveNoFileComp))
	}
	completeWho(cn, c, ruleNames)
	v = a.View(c, quotaJSON{})
	return c
}

func quotaLsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "ls [WHO]",
		Aliases: []string{"list"},
		Short:   "List the quotas, and how much of them is in use",
		Long: `List the quotas, or only those that apply to WHO: its own and those of its roles. A client that
may not see the ACLs gets only the quotas that apply to itself.

REACHED says that the limit has throttled or refused a client in the last minute.`,
		Example: "  tidewire quota ls\n  tidewire quota ls shop",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			request := &adminv1.ListQuotasRequest{Who: strings.Join(args, ""), Usage: true}
			var got *adminv1.ListQuotasResponse
			err := cn.Quotas(c.Context(), "cannot list the quotas",
				func(ctx context.Context, s adminv1.QuotaServiceClient) (err error) {
					got, err = s.ListQuotas(ctx, request)
					return err
				})
			if err != nil {
				return err
			}
			noteNoQuotas(a, got.Enforced)
			out := []quotaJSON{}
			for _, q := range got.Quotas {
				out = append(out, toQuotaJSON(q))
			}
			return v.Print(out, func() {
				if len(out) == 0 {
					fmt.Fprintln(a.Err, "no quotas: tidewire quota set gives one to a client or a role")
					return
				}
				a.Headed(quotaRows(a, out))
			})
		},
	}
	cn = a.Connection(c)
	completeWho(cn, c, ruleNames)
	v = a.View(c, []quotaJSON{})
	return c
}

func quotaRows(a *cli.App, quotas []quotaJSON) [][]string {
	rows := [][]string{{"WHO", "QUOTA", "LIMIT", "USED", "REACHED"}}
	for _, q := range quotas {
		for _, l := range q.Limits {
			used := "-"
			reached := "-"
			if l.Used != nil {
				used = cli.QuotaText(l.kind, *l.Used)
				reached = "no"
			}
			if l.Reached {
				reached = a.Bad("yes")
			}
			rows = append(rows, []string{q.Who, l.Name, cli.QuotaText(l.kind, l.Limit), used, reached})
		}
	}
	return rows
}

func quotaRmCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "rm WHO",
		Aliases: []string{"delete"},
		Short:   "Remove the quota of a client or a role",
		Long:    "Remove the quota of a client or a role, with all its limits. The quotas of its roles still apply to it.",
		Example: "  tidewire quota rm shop",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			// Only the name is to be checked. The limit is a dummy, because Check refuses a quota without limits.
			if err := (&auth.Quota{Who: args[0], Limits: auth.Amounts{1}}).Check(); err != nil {
				return cli.Usage(c, err)
			}
			var got *adminv1.RemoveQuotaResponse
			err := cn.Quotas(c.Context(), "the quota was not removed",
				func(ctx context.Context, s adminv1.QuotaServiceClient) (err error) {
					got, err = s.RemoveQuota(ctx, &adminv1.RemoveQuotaRequest{Who: args[0]})
					return err
				})
			if err != nil {
				return err
			}
			if got.Quota == nil {
				return v.Print(quotaJSON{Who: args[0], Limits: []quotaLimitJSON{}}, func() {
					fmt.Fprintf(a.Out, "%s has no quota\n", args[0])
				})
			}
			out := toQuotaJSON(got.Quota)
			return v.Print(out, func() { fmt.Fprintln(a.Out, "removed the", out) })
		},
	}
	cn = a.Connection(c)
	completeWho(cn, c, func(ctx context.Context, conn *grpc.ClientConn) (names []string, err error) {
		got, err := adminv1.NewQuotaServiceClient(conn).ListQuotas(ctx, &adminv1.ListQuotasRequest{})
		for _, q := range got.GetQuotas() {
			names = append(names, q.Who)
		}
		return names, err
	})
	v = a.View(c, quotaJSON{})
	return c
}

// completeWho completes the first argument with names that can have a quota.
func completeWho(cn *cli.Connection, c *cobra.Command, names func(context.Context, *grpc.ClientConn) ([]string, error)) {
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error) {
		if len(args) > 0 {
			return nil, nil
		}
		all, err := names(ctx, conn)
		return slices.DeleteFunc(all, func(name string) bool { return name == auth.Everyone }), err
	})
}
