package access

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// decisionJSON is the answer of acl test and acl explain, as --json prints it.
type decisionJSON struct {
	Allowed  bool      `json:"allowed" doc:"the ACLs allow it"`
	Rule     *ruleJSON `json:"rule,omitempty" doc:"ACL that decides; missing if no ACL allows it"`
	Enforced bool      `json:"enforced" doc:"the node enforces the ACLs; without certificates it allows everything"`
}

// decide asks the node whether the ACLs allow the arguments WHO PERMISSION SUBJECT.
func decide(cn *cli.Connection, c *cobra.Command, args []string, groups *groupFlag) (out decisionJSON, err error) {
	r, err := ruleOf(c, auth.Allow, args)
	if err != nil {
		return out, err
	}
	if len(r.Rights) > 1 {
		return out, cli.Usage(c, errors.New("ask about one permission at a time"))
	}
	roles, err := groups.roles(r.Who)
	if err != nil {
		return out, cli.Usage(c, err)
	}
	err = cn.Access(c.Context(), "the node did not say what the ACLs allow",
		func(ctx context.Context, s adminv1.AccessServiceClient) error {
			got, err := s.Explain(ctx, &adminv1.ExplainRequest{
				Who:     r.Who,
				Right:   string(r.Rights[0]),
				Subject: r.Subject,
				Groups:  roles,
			})
			if err != nil {
				return err
			}
			out = decisionJSON{Allowed: got.Allowed, Enforced: got.Enforced}
			if got.Rule != nil {
				rule := toRuleJSON(got.Rule)
				out.Rule = &rule
			}
			return nil
		})
	if err == nil {
		noteNotEnforced(cn.App, out.Enforced)
	}
	return out, err
}

func aclTestCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	var groups groupFlag
	c := &cobra.Command{
		Use:   "test WHO PERMISSION SUBJECT",
		Short: "Test whether the ACLs allow something, for scripts",
		Long: `Test whether the ACLs allow something. A filter asks about all subjects that it matches.

The exit code is 0 if the ACLs allow it, 1 if they do not, and 2 if there is no answer.`,
		Example: "  tidewire acl test billing publish orders.eu.7 || echo 'billing may only read'",
		Args:    cobra.ExactArgs(3),
		RunE: func(c *cobra.Command, args []string) error {
			d, err := decide(cn, c, args, &groups)
			if p, ok := errors.AsType[*problem.Error](err); ok {
				p.Code = problem.ExitUsage // exit code 1 means "denied", so a failure must have another one
			}
			if err != nil {
				return err
			}
			err = v.Print(d, func() { fmt.Fprintln(a.Out, allowedOrDenied(d.Allowed)) })
			if err == nil && !d.Allowed {
				return problem.Silent(problem.ExitError)
			}
			return err
		},
	}
	cn = a.Connection(c)
	groups.add(a, c)
	completeRule(cn, c)
	v = a.View(c, decisionJSON{})
	return c
}

func allowedOrDenied(allowed bool) string {
	if allowed {
		return "allowed"
	}
	return "denied"
}

func aclExplainCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	var groups groupFlag
	c := &cobra.Command{
		Use:     "explain WHO PERMISSION SUBJECT",
		Short:   "Show the ACL that allows or denies something",
		Long:    "Show the ACL that allows or denies something. A filter asks about all subjects that it matches.",
		Example: "  tidewire acl explain billing publish orders.eu.7\n  tidewire acl explain billing read 'orders.>'\n  tidewire acl explain corp:ann read 'orders.>' --group web",
		Args:    cobra.ExactArgs(3),
		RunE: func(c *cobra.Command, args []string) error {
			d, err := decide(cn, c, args, &groups)
			if err != nil {
				return err
			}
			return v.Print(d, func() { fmt.Fprint(a.Out, d.why(args[0], strings.ToLower(args[1]), args[2])) })
		},
	}
	cn = a.Connection(c)
	groups.add(a, c)
	completeRule(cn, c)
	v = a.View(c, decisionJSON{})
	return c
}

// why explains the decision in words.
func (d *decisionJSON) why(who, right, subject string) string {
	if d.Rule == nil {
		all := ""
		if isFilter(subject) {
			all = " for all of " + subject
		}
		return fmt.Sprintf("denied: no ACL gives %s the permission %s%s\nto allow it: tidewire acl allow %s %s %s\n",
			who, right, all, prose.QuoteArg(who), right, prose.QuoteArg(subject))
	}
	role := ""
	switch {
	case d.Rule.Who == who, d.Rule.Who == auth.Everyone:
	case auth.Holds([]string{d.Rule.Who}, who):
		role = "a deny ignores the letter case of an issuer's names\n"
	default:
		role = fmt.Sprintf("%s has the role %s\n", who, d.Rule.Who)
	}
	return fmt.Sprintf("%s by %s\n%s", allowedOrDenied(d.Allowed), d.Rule, role)
}

func isFilter(subject string) bool { return strings.ContainsAny(subject, "*>") }
