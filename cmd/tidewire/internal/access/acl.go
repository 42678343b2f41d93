package access

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const aclLong = `ACLs give clients their permissions. Anything that no ACL allows is denied, and a deny overrides
every allow. Every client that the node knows may see the state of the nodes, and the metrics of
what it may see. read on '$SYS.METRICS' gives a scraper all metrics.

WHO is the name in a client's certificate or token, a role, or '*' for every client. A user of an
issuer is PREFIX:NAME, and a group is the role PREFIX:group:NAME. tidewire whoami shows yours.

PERMISSIONS are one or more of these, separated by commas:
  publish  publish records
  read     read records
  create   create, change and delete streams
  admin    everything, also in a deny; on '>' also nodes, settings, ACLs and tokens

SUBJECT is a subject or a filter, such as 'orders.eu.>'. 'orders.**' stands for both orders
and 'orders.>', which is what a stream named orders captures by default. Put SUBJECT in
quotes, because * and > mean something to the shell.

A change takes effect on all nodes within seconds, also for clients that are connected. The
cluster refuses a change that would take away your own permission to change ACLs.`

const aclExample = `  tidewire acl allow billing read 'orders.eu.>'
  tidewire acl allow shop publish,read 'orders.>'
  tidewire acl allow sales admin 'orders.**'      # orders and all below it
  tidewire acl deny '*' read 'orders.secret.>'
  tidewire acl member alice ops                   # alice has all ACLs of the role ops
  tidewire acl test billing read orders.eu.7 && echo yes
  tidewire acl explain billing read orders.us.7`

// ACLCommand returns `tidewire acl`.
func ACLCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "acl",
		Short:   "Manage ACLs: the permissions of clients and roles",
		Long:    aclLong,
		Example: aclExample,
	}
	c.AddCommand(aclAddCommand(a, auth.Allow), aclAddCommand(a, auth.Deny), aclMemberCommand(a), aclLsCommand(a),
		aclRmCommand(a),
		aclTestCommand(a), aclExplainCommand(a))
	return c
}

// ruleJSON is a rule as --json prints it.
type ruleJSON struct {
	ID      uint64   `json:"id" doc:"number of the ACL; it is never reused"`
	Effect  string   `json:"effect" doc:"allow, deny or member"`
	Who     string   `json:"who" doc:"client or role to which the ACL applies; * for every client"`
	Rights  []string `json:"rights,omitempty" doc:"publish, read, create or admin; missing for a member"`
	Subject string   `json:"subject,omitempty" doc:"filter for the subjects; missing for a member"`
	Role    string   `json:"role,omitempty" doc:"role that a member has"`
}

func toRuleJSON(r *adminv1.Rule) ruleJSON {
	return ruleJSON{ID: r.Id, Effect: r.Effect, Who: r.Who, Rights: r.Rights, Subject: r.Subject, Role: r.Role}
}

// String returns the rule in words.
func (r ruleJSON) String() string {
	if r.Role != "" {
		return fmt.Sprintf("ACL %d: %s has the role %s", r.ID, r.Who, r.Role)
	}
	return fmt.Sprintf("ACL %d: %s %s %s %s", r.ID, r.Effect, r.Who, strings.Join(r.Rights, ","), r.Subject)
}

// noteNotEnforced tells the user if the node does not enforce the ACLs.
func noteNotEnforced(a *cli.App, enforced bool) {
	if !enforced {
		fmt.Fprintln(a.Err, "note: this node has no certificates, so it allows everything and does not use the ACLs yet")
	}
}

// ruleOf makes a rule of the arguments WHO RIGHTS SUBJECT.
func ruleOf(c *cobra.Command, effect auth.Effect, args []string) (auth.Rule, error) {
	r := auth.Rule{Effect: effect, Who: args[0], Subject: args[2]}
	// Check first, because lowercasing the permissions would hide a token in them.
	if err := creds.NoToken(args...); err != nil {
		return r, cli.Usage(c, err)
	}
	for right := range strings.SplitSeq(args[1], ",") {
		r.Rights = append(r.Rights, auth.Right(strings.ToLower(strings.TrimSpace(right))))
	}
	if err := r.Check(); err != nil {
		return r, cli.Usage(c, err)
	}
	return r, nil
}

func aclAddCommand(a *cli.App, effect auth.Effect) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     string(effect) + " WHO PERMISSIONS SUBJECT",
		Short:   "Grant permissions to a client or a role",
		Long:    "Grant permissions to a client or a role. tidewire acl --help explains WHO, PERMISSIONS and SUBJECT.",
		Example: "  tidewire acl allow billing read 'orders.eu.>'\n  tidewire acl allow ops admin '>'",
		Args:    cobra.ExactArgs(3),
		RunE: func(c *cobra.Command, args []string) error {
			r, err := ruleOf(c, effect, args)
			if err != nil {
				return err
			}
			return addRule(a, c, cn, v, r)
		},
	}
	if effect == auth.Deny {
		c.Short = "Deny permissions to a client or a role"
		c.Long = `Deny permissions to a client or a role, even if other ACLs allow them. tidewire acl --help explains
WHO, PERMISSIONS and SUBJECT. Anything that no ACL allows is denied anyway.`
		c.Example = "  tidewire acl deny '*' read 'orders.secret.>'"
	}
	cn = a.Connection(c)
	completeRule(cn, c)
	v = a.View(c, ruleJSON{})
	return c
}

// addRule sends a new ACL to the cluster, and prints it with its number.
func addRule(a *cli.App, c *cobra.Command, cn *cli.Connection, v *cli.View, r auth.Rule) error {
	a.WarnOfComma(r.Subject, cli.UseWildcard)
	request := &adminv1.AddRuleRequest{Rule: &adminv1.Rule{
		Effect:  string(r.Effect),
		Who:     r.Who,
		Subject: r.Subject,
		Role:    r.Role,
	}}
	for _, right := range r.Rights {
		request.Rule.Rights = append(request.Rule.Rights, string(right))
	}
	var added *adminv1.AddRuleResponse
	err := cn.Access(c.Context(), "the ACL was not added",
		func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
			added, err = s.AddRule(ctx, request)
			return err
		})
	if err != nil {
		return err
	}
	noteNotEnforced(a, added.Enforced)
	a.PassWarning(added.Warning)
	out := toRuleJSON(added.Rule)
	return v.Print(out, func() { fmt.Fprintln(a.Out, out) })
}

func aclMemberCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "member WHO ROLE",
		Short: "Give a client a role",
		Long: `Give a client a role. The client then has all ACLs of the role, in addition to its own. A role
is a name like that of a client, and exists as soon as an ACL names it. A role can be a
member of another role, to any depth.`,
		Example: "  tidewire acl allow ops read '>'\n  tidewire acl member alice ops",
		Args:    cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			r := auth.Rule{Effect: auth.Member, Who: args[0], Role: args[1]}
			if err := r.Check(); err != nil {
				return cli.Usage(c, err)
			}
			return addRule(a, c, cn, v, r)
		},
	}
	cn = a.Connection(c)
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error) {
		if len(args) > 1 {
			return nil, nil
		}
		return ruleNames(ctx, conn)
	})
	v = a.View(c, ruleJSON{})
	return c
}

func aclLsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	var groups groupFlag
	c := &cobra.Command{
		Use:     "ls [WHO]",
		Aliases: []string{"list"},
		Short:   "List the ACLs",
		Long:    "List the ACLs, or only those that apply to WHO: its own, those of its roles, and those for every client.",
		Example: "  tidewire acl ls\n  tidewire acl ls billing\n  tidewire acl ls corp:ann --group web --group ops",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := creds.NoToken(args...); err != nil {
				return cli.Usage(c, err)
			}
			request := &adminv1.ListRulesRequest{Who: strings.Join(args, "")}
			var err error
			request.Groups, err = groups.roles(request.Who)
			if err != nil {
				return cli.Usage(c, err)
			}
			var got *adminv1.ListRulesResponse
			err = cn.Access(c.Context(), "cannot list the ACLs",
				func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
					got, err = s.ListRules(ctx, request)
					return err
				})
			if err != nil {
				return err
			}
			noteNotEnforced(a, got.Enforced)
			out := []ruleJSON{}
			rows := [][]string{{"ID", "EFFECT", "WHO", "PERMISSIONS", "SUBJECT OR ROLE"}}
			for _, r := range got.Rules {
				out = append(out, toRuleJSON(r))
				rows = append(rows, []string{strconv.FormatUint(r.Id, 10), r.Effect, r.Who,
					prose.OrDash(strings.Join(r.Rights, ",")), r.Subject + r.Role})
			}
			return v.Print(out, func() {
				if len(out) == 0 {
					fmt.Fprintf(a.Err, "no ACL applies to %s, so it may only see the state of the nodes\n", request.Who)
					return
				}
				a.Headed(rows)
			})
		},
	}
	cn = a.Connection(c)
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error) {
		if len(args) > 0 {
			return nil, nil
		}
		return ruleNames(ctx, conn)
	})
	groups.add(a, c)
	v = a.View(c, []ruleJSON{})
	return c
}

func aclRmCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "rm ID",
		Aliases: []string{"delete"},
		Short:   "Remove an ACL",
		Long:    "Remove the ACL with the number ID. tidewire acl ls shows the numbers.",
		Example: "  tidewire acl ls\n  tidewire acl rm 7",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := strconv.ParseUint(args[0], 10, 64)
			if err != nil {
				return cli.Usage(c, fmt.Errorf("%q is not the number of an ACL: see tidewire acl ls",
					creds.HideTokens(args[0])))
			}
			var got *adminv1.RemoveRuleResponse
			err = cn.Access(c.Context(), fmt.Sprintf("ACL %d was not removed",
				id), func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
				got, err = s.RemoveRule(ctx, &adminv1.RemoveRuleRequest{RuleId: id})
				return err
			})
			if err != nil {
				return err
			}
			if got.Rule == nil {
				return v.Print(ruleJSON{ID: id}, func() { fmt.Fprintf(a.Out, "ACL %d was already removed\n", id) })
			}
			a.PassWarning(got.Warning)
			out := toRuleJSON(got.Rule)
			return v.Print(out, func() { fmt.Fprintln(a.Out, "removed", out) })
		},
	}
	cn = a.Connection(c)
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) (ids []string, err error) {
		if len(args) > 0 {
			return nil, nil
		}
		got, err := adminv1.NewAccessServiceClient(conn).ListRules(ctx, &adminv1.ListRulesRequest{})
		for _, r := range got.GetRules() {
			_, words, _ := strings.Cut(toRuleJSON(r).String(), ": ")
			ids = append(ids, fmt.Sprintf("%d\t%s", r.Id, words))
		}
		return ids, err
	})
	v = a.View(c, ruleJSON{})
	return c
}
