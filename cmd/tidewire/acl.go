package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/creds"
)

const aclLong = `Rules say who may do what. What no rule allows is denied. A rule that denies goes before all
rules that allow. Every client that the node knows may see the state of the nodes and their
metrics, which name streams.

WHO is the name in a client's certificate or token, a role, or '*' for every client.

RIGHTS are one or more of these, separated by commas:
  publish  publish records
  read     read records
  create   create, change and delete streams
  admin    everything, also in a rule that denies; on '>' also nodes, settings, rules and tokens

SUBJECT is a subject or a filter, such as 'orders.eu.>'. 'orders.**' stands for both orders
and 'orders.>', which is what a stream named orders captures by default. Put SUBJECT in
quotes, because * and > mean something to the shell.

A change holds on all nodes within seconds, also for clients that are connected. A change
after which you could not change the rules any more is refused.`

const aclExample = `  tidewire acl allow billing read 'orders.eu.>'
  tidewire acl allow shop publish,read 'orders.>'
  tidewire acl allow sales admin 'orders.**'      # orders and all below it
  tidewire acl deny '*' read 'orders.secret.>'
  tidewire acl member alice ops                   # alice has all rules of the role ops
  tidewire acl test billing read orders.eu.7 && echo yes
  tidewire acl explain billing read orders.us.7`

func (a *app) aclCommand() *cobra.Command {
	c := &cobra.Command{Use: "acl", Short: "Say who may do what", Long: aclLong, Example: aclExample}
	c.AddCommand(a.aclAddCommand(auth.Allow), a.aclAddCommand(auth.Deny), a.aclMemberCommand(), a.aclLsCommand(), a.aclRmCommand(),
		a.aclTestCommand(), a.aclExplainCommand())
	return c
}

// ruleJSON is a rule as --json prints it.
type ruleJSON struct {
	ID      uint64   `json:"id" doc:"number of the rule; it is never reused"`
	Effect  string   `json:"effect" doc:"allow, deny or member"`
	Who     string   `json:"who" doc:"client or role that the rule concerns; * for every client"`
	Rights  []string `json:"rights,omitempty" doc:"publish, read, create or admin; missing for a member"`
	Subject string   `json:"subject,omitempty" doc:"filter for the subjects; missing for a member"`
	Role    string   `json:"role,omitempty" doc:"role that a member has"`
}

func toRuleJSON(r *adminv1.Rule) ruleJSON {
	return ruleJSON{r.Id, r.Effect, r.Who, r.Rights, r.Subject, r.Role}
}

// String returns the rule in words.
func (r ruleJSON) String() string {
	if r.Role != "" {
		return fmt.Sprintf("rule %d: %s has the role %s", r.ID, r.Who, r.Role)
	}
	return fmt.Sprintf("rule %d: %s %s %s %s", r.ID, r.Effect, r.Who, strings.Join(r.Rights, ","), r.Subject)
}

// access makes one request about rules or tokens.
func (cn *connection) access(ctx context.Context, what string, f func(context.Context, adminv1.AccessServiceClient) error) error {
	return cn.adminCall(ctx, explain.AccessRequest, what, func(ctx context.Context, conn *grpc.ClientConn) error {
		return f(ctx, adminv1.NewAccessServiceClient(conn))
	})
}

// noteOpen tells the user that the node does not decide by the rules.
func (a *app) noteOpen(enforced bool) {
	if !enforced {
		fmt.Fprintln(a.err, "note: this node has no certificates, so it allows everything and does not use the rules yet")
	}
}

// ruleOf makes a rule of the arguments WHO RIGHTS SUBJECT.
func ruleOf(c *cobra.Command, effect auth.Effect, args []string) (auth.Rule, error) {
	r := auth.Rule{Effect: effect, Who: args[0], Subject: args[2]}
	if err := creds.NoToken(args...); err != nil { // before the rights lose their capitals
		return r, usage(c, err)
	}
	for right := range strings.SplitSeq(args[1], ",") {
		r.Rights = append(r.Rights, auth.Right(strings.ToLower(strings.TrimSpace(right))))
	}
	if err := r.Check(); err != nil {
		return r, usage(c, err)
	}
	return r, nil
}

func (a *app) aclAddCommand(effect auth.Effect) *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:     string(effect) + " WHO RIGHTS SUBJECT",
		Short:   "Allow a client or a role something",
		Long:    "Allow a client or a role something. tidewire acl --help explains WHO, RIGHTS and SUBJECT.",
		Example: "  tidewire acl allow billing read 'orders.eu.>'\n  tidewire acl allow ops admin '>'",
		Args:    cobra.ExactArgs(3),
		RunE: func(c *cobra.Command, args []string) error {
			r, err := ruleOf(c, effect, args)
			if err != nil {
				return err
			}
			return a.addRule(c, cn, v, r)
		},
	}
	if effect == auth.Deny {
		c.Short = "Deny a client or a role something"
		c.Long = `Deny a client or a role something, also if other rules allow it. tidewire acl --help explains
WHO, RIGHTS and SUBJECT. What no rule allows is denied anyway.`
		c.Example = "  tidewire acl deny '*' read 'orders.secret.>'"
	}
	cn = a.connection(c)
	cn.completeRule(c)
	v = a.view(c, ruleJSON{})
	return c
}

func (a *app) addRule(c *cobra.Command, cn *connection, v *view, r auth.Rule) error {
	request := &adminv1.AddRuleRequest{Rule: &adminv1.Rule{Effect: string(r.Effect), Who: r.Who, Subject: r.Subject, Role: r.Role}}
	for _, right := range r.Rights {
		request.Rule.Rights = append(request.Rule.Rights, string(right))
	}
	var added *adminv1.AddRuleResponse
	err := cn.access(c.Context(), "the rule was not added", func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
		added, err = s.AddRule(ctx, request)
		return err
	})
	if err != nil {
		return err
	}
	a.noteOpen(added.Enforced)
	out := toRuleJSON(added.Rule)
	return v.print(out, func() { fmt.Fprintln(a.out, out) })
}

func (a *app) aclMemberCommand() *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:   "member WHO ROLE",
		Short: "Give a client a role",
		Long: `Give a client a role. The client then has all rules of the role, in addition to its own. A role
is a name like that of a client, and exists as soon as a rule names it. A role can be a
member of another role, to any depth.`,
		Example: "  tidewire acl allow ops read '>'\n  tidewire acl member alice ops",
		Args:    cobra.ExactArgs(2),
		RunE: func(c *cobra.Command, args []string) error {
			r := auth.Rule{Effect: auth.Member, Who: args[0], Role: args[1]}
			if err := r.Check(); err != nil {
				return usage(c, err)
			}
			return a.addRule(c, cn, v, r)
		},
	}
	cn = a.connection(c)
	cn.completeAccess(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error) {
		if len(args) > 1 {
			return nil, nil
		}
		return ruleNames(ctx, conn)
	})
	v = a.view(c, ruleJSON{})
	return c
}

func (a *app) aclLsCommand() *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:     "ls [WHO]",
		Aliases: []string{"list"},
		Short:   "List the rules",
		Long:    "List the rules, or only those that concern WHO: its own, those of its roles, and those for every client.",
		Example: "  tidewire acl ls\n  tidewire acl ls billing",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if err := creds.NoToken(args...); err != nil {
				return usage(c, err)
			}
			request := &adminv1.ListRulesRequest{Who: strings.Join(args, "")}
			var got *adminv1.ListRulesResponse
			err := cn.access(c.Context(), "cannot list the rules", func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
				got, err = s.ListRules(ctx, request)
				return err
			})
			if err != nil {
				return err
			}
			a.noteOpen(got.Enforced)
			out := []ruleJSON{}
			rows := [][]string{{"ID", "EFFECT", "WHO", "RIGHTS", "SUBJECT OR ROLE"}}
			for _, r := range got.Rules {
				out = append(out, toRuleJSON(r))
				rows = append(rows, []string{strconv.FormatUint(r.Id, 10), r.Effect, r.Who, prose.OrDash(strings.Join(r.Rights, ",")), r.Subject + r.Role})
			}
			return v.print(out, func() {
				if len(out) == 0 {
					fmt.Fprintf(a.err, "no rule concerns %s, so it may only see the state of the nodes\n", request.Who)
					return
				}
				a.headed(rows)
			})
		},
	}
	cn = a.connection(c)
	cn.completeAccess(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error) {
		if len(args) > 0 {
			return nil, nil
		}
		return ruleNames(ctx, conn)
	})
	v = a.view(c, []ruleJSON{})
	return c
}

func (a *app) aclRmCommand() *cobra.Command {
	var v *view
	var cn *connection
	c := &cobra.Command{
		Use:     "rm ID",
		Aliases: []string{"delete"},
		Short:   "Remove a rule",
		Long:    "Remove the rule with the number ID. tidewire acl ls shows the numbers.",
		Example: "  tidewire acl ls\n  tidewire acl rm 7",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			id, err := strconv.ParseUint(args[0], 10, 64)
			if err != nil {
				return usage(c, fmt.Errorf("%q is not the number of a rule: see tidewire acl ls", creds.HideTokens(args[0])))
			}
			var got *adminv1.RemoveRuleResponse
			err = cn.access(c.Context(), fmt.Sprintf("rule %d was not removed", id), func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
				got, err = s.RemoveRule(ctx, &adminv1.RemoveRuleRequest{RuleId: id})
				return err
			})
			if err != nil {
				return err
			}
			if got.Rule == nil {
				return v.print(ruleJSON{ID: id}, func() { fmt.Fprintf(a.out, "rule %d was removed before\n", id) })
			}
			out := toRuleJSON(got.Rule)
			return v.print(out, func() { fmt.Fprintln(a.out, "removed", out) })
		},
	}
	cn = a.connection(c)
	cn.completeAccess(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) (ids []string, err error) {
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
	v = a.view(c, ruleJSON{})
	return c
}
