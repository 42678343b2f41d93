package access

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// callerJSON is the answer of whoami, as --json prints it.
type callerJSON struct {
	Name     string      `json:"name" doc:"your name in ACLs, quotas and the audit log; empty if the node has no certificates"`
	Method   string      `json:"method" doc:"how the node has verified it: certificate, token, oidc or none"`
	TokenID  string      `json:"token_id,omitempty" doc:"id of the token, with the method token"`
	Groups   []string    `json:"groups" doc:"roles that the issuer gives you"`
	Roles    []string    `json:"roles" doc:"roles that ACLs give you or your groups"`
	Expires  string      `json:"expires,omitempty" doc:"when the certificate or token expires, in RFC 3339"`
	Rules    []ruleJSON  `json:"rules" doc:"ACLs that apply to you"`
	Quotas   []quotaJSON `json:"quotas" doc:"quotas that apply to you"`
	Enforced bool        `json:"enforced" doc:"the node enforces the ACLs; without certificates it allows everything"`
}

// WhoAmICommand returns `tidewire whoami`.
func WhoAmICommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "whoami",
		Short: "Show who the node takes you for, and what you may do",
		Long: `Show who the node takes you for: your name, groups and roles, and when your certificate or token
expires. The ACLs and quotas that apply to you follow. The command needs no permission.`,
		Example: "  tidewire whoami\n  tidewire whoami --token-file /var/run/secrets/tidewire/token -o json",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			const what = "the node did not say who you are"
			me, err := whoAmI(c.Context(), cn, what)
			if err != nil {
				return err
			}
			out := callerJSON{
				Name:     me.Name,
				Method:   me.Method,
				TokenID:  me.TokenId,
				Groups:   append([]string{}, me.Groups...),
				Roles:    append([]string{}, me.Roles...),
				Rules:    []ruleJSON{},
				Quotas:   []quotaJSON{},
				Enforced: me.Enforced,
			}
			if me.ExpireTime != nil {
				out.Expires = me.ExpireTime.AsTime().Format(time.RFC3339)
			}
			for _, r := range me.Rules {
				out.Rules = append(out.Rules, toRuleJSON(r))
			}
			err = cn.Quotas(c.Context(), what, func(ctx context.Context, s adminv1.QuotaServiceClient) error {
				got, err := s.ListQuotas(ctx, &adminv1.ListQuotasRequest{Own: true})
				for _, q := range got.GetQuotas() {
					out.Quotas = append(out.Quotas, toQuotaJSON(q))
				}
				return err
			})
			if err != nil {
				return err
			}
			noteNotEnforced(a, me.Enforced)
			return v.Print(out, func() { out.print(a) })
		},
	}
	cn = a.Connection(c)
	v = a.View(c, callerJSON{})
	return c
}

func whoAmI(ctx context.Context, cn *cli.Connection, what string) (me *adminv1.WhoAmIResponse, err error) {
	err = cn.Access(ctx, what, func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
		me, err = s.WhoAmI(ctx, &adminv1.WhoAmIRequest{})
		return err
	})
	return me, err
}

func (me *callerJSON) print(a *cli.App) {
	a.Details([][]string{
		{"name", prose.OrDash(me.Name)},
		{"method", strings.TrimSpace(me.Method + " " + me.TokenID)},
		{"groups", prose.OrDash(strings.Join(me.Groups, ", "))},
		{"roles", prose.OrDash(strings.Join(me.Roles, ", "))},
		{"expires", prose.OrDash(me.Expires)},
	})
	if !me.Enforced {
		return
	}
	fmt.Fprintln(a.Out)
	if len(me.Rules) == 0 {
		fmt.Fprintln(a.Out, "no ACL applies to you, so you may only see the state of the nodes")
	}
	for _, r := range me.Rules {
		fmt.Fprintln(a.Out, r)
	}
	for _, q := range me.Quotas {
		fmt.Fprintln(a.Out, q)
	}
}
