package access

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const loginLong = `Sign in at the OIDC issuer that the cluster trusts, such as the login of your company. The
command shows a page and a code. Open the page in a browser on any device, and confirm the code.

Later commands use the sign-in and renew it by themselves, also while they run. It counts only
for the context in use and its addresses, or without a context for the same addresses. A token or
a client certificate in flags or in the environment goes before it.

The tokens are in XDG_CONFIG_HOME/tidewire/logins (~/.config/tidewire/logins), where only you can
read them. If the nodes have certificates from the cluster's own CA, give its ca.crt with --ca.`

const notSignedIn = "you are not signed in"

// LoginCommand returns `tidewire login`.
func LoginCommand(a *cli.App) *cobra.Command {
	var cn *cli.Connection
	var prefix string
	c := &cobra.Command{
		Use:     "login",
		Short:   "Sign in with the login of your company",
		Long:    loginLong,
		Example: "  tidewire context add prod --server a.example.org --ca ca.crt\n  tidewire login\n  tidewire login --context staging --issuer corp",
		Args:    cobra.NoArgs,
		RunE:    func(c *cobra.Command, _ []string) error { return login(c.Context(), cn, prefix) },
	}
	cn = a.Connection(c)
	_ = c.Flags().MarkHidden("token-file") // fails only for unknown flags
	c.Flags().StringVar(&prefix, "issuer", "", "`PREFIX` of the issuer, if the cluster has several")
	a.CompleteFlag(c,
		"issuer", func(c *cobra.Command, _ []string, _ string) (prefixes []string, _ cobra.ShellCompDirective) {
			ctx, cancel := context.WithTimeout(c.Context(), cli.CompletePatience)
			defer cancel()
			all, _ := issuersOf(ctx, cn) // after an error, there is nothing to suggest
			return prefixesOf(all), cobra.ShellCompDirectiveNoFileComp
		})
	return c
}

// login signs the user in with the OAuth device flow, checks that the cluster accepts the token, and stores the tokens
// for later commands. prefix chooses the issuer, and may be empty if the cluster has only one.
func login(ctx context.Context, cn *cli.Connection, prefix string) error {
	a := cn.App
	if cn.TokenFile != "" {
		return &problem.Error{
			ID:   explain.Usage,
			What: "login takes no --token-file: it gets a token from the issuer",
			Code: problem.ExitUsage,
		}
	}
	all, err := issuersOf(ctx, cn)
	if err != nil {
		return err
	}
	is, err := chooseIssuer(all, prefix)
	if err != nil {
		return err
	}
	store := cn.Login()
	if store == nil {
		return &problem.Error{
			ID:   explain.ContextFile,
			What: "there is no directory for the tokens",
			Todo: "set HOME or XDG_CONFIG_HOME",
		}
	}
	tokens, err := is.SignIn(ctx, func(page, code string) {
		fmt.Fprintf(a.Err, "open %s\nand confirm the code %s\n", page, code)
	}, func(err error) {
		fmt.Fprintf(a.Err, "warning: %v; trying again\n", err)
	})
	if err != nil {
		return &problem.Error{ID: explain.LoginFailed, What: notSignedIn, Err: err}
	}
	cn.Proof, err = cn.Proof.WithToken(tokens.JWT)
	if err != nil {
		return &problem.Error{ID: explain.LoginFailed, What: notSignedIn, Err: err}
	}
	me, err := whoAmI(ctx, cn, notSignedIn)
	if err != nil {
		return err
	}
	ca := cn.Proof.CAFile()
	if ca != "" {
		ca, err = filepath.Abs(ca)
	}
	if err == nil {
		err = store.Store(*is, tokens, ca)
	}
	if err != nil {
		return &problem.Error{ID: explain.ContextFile, What: "the tokens were not stored", Err: err}
	}
	fmt.Fprintf(a.Out, "signed in as %s, for %s\n", prose.Printable(me.Name), store.For)
	if tokens.Refresh == "" {
		fmt.Fprintln(a.Err, "note: the issuer gave no refresh token, so you must sign in again when this token expires")
	}
	if origin := cn.Overrides(); origin != "" {
		fmt.Fprintf(a.Err, "note: commands with %s use that instead\n", origin)
	}
	return nil
}

// issuersOf asks the first node that answers where people sign in.
func issuersOf(ctx context.Context, cn *cli.Connection) (_ []cli.Issuer, err error) {
	cn.Anonymous = true
	if err := cn.CheckFlags(); err != nil {
		return nil, err
	}
	cn.Remind()
	for _, address := range cli.HostPorts(cn.Address()) {
		var text string
		var answer *http.Response
		asking, cancel := cn.Request(ctx)
		text, answer, err = cn.Proof.Get(asking, address, "/sign-in")
		cancel()
		if err != nil {
			continue
		}
		var document struct{ Issuers []cli.Issuer }
		if answer.StatusCode != http.StatusOK || json.Unmarshal([]byte(text), &document) != nil {
			return nil, &problem.Error{
				ID:   explain.LoginFailed,
				What: notSignedIn,
				Todo: "check the address",
				Err: fmt.Errorf("%s does not say where to sign in: it answers with the status %d",
					address, answer.StatusCode),
			}
		}
		return document.Issuers, nil
	}
	return nil, &problem.Error{ID: explain.NotConnected, What: "no connection to " + cn.Address(), Err: err}
}

func prefixesOf(all []cli.Issuer) (prefixes []string) {
	for i := range all {
		prefixes = append(prefixes, prose.Printable(all[i].Prefix))
	}
	return prefixes
}

// chooseIssuer returns the issuer with the prefix, or the only one.
func chooseIssuer(all []cli.Issuer, prefix string) (*cli.Issuer, error) {
	failed := func(why, todo string) error {
		return &problem.Error{ID: explain.LoginFailed, What: notSignedIn, Err: errors.New(why), Todo: todo}
	}
	takeOnlyOne := prefix == "" && len(all) == 1
	i := slices.IndexFunc(all, func(is cli.Issuer) bool { return is.Prefix == prefix || takeOnlyOne })
	switch {
	case len(all) == 0:
		return nil, failed("the cluster has no issuer for people",
			"let the operator add an issuer with a client-id to the setting auth.issuers")
	case i < 0:
		return nil, &problem.Error{
			ID:   explain.Usage,
			What: "give one of these with --issuer: " + strings.Join(prefixesOf(all), ", "),
			Code: problem.ExitUsage,
		}
	case all[i].TokenEndpoint == "":
		return nil, failed("the node has not reached the issuer yet",
			"try again later; `tidewire why` tells an administrator the cause")
	case all[i].DeviceEndpoint == "":
		return nil, failed("the issuer does not offer the device flow",
			"let its operator enable the device authorization grant, or get a token in another way and give it with --token-file")
	}
	return &all[i], nil
}

// LogoutCommand returns `tidewire logout`.
func LogoutCommand(a *cli.App) *cobra.Command {
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "logout",
		Short: "Delete the tokens of tidewire login",
		Long: `Delete the tokens that tidewire login has stored for the context in use, or for these addresses.
Commands that still run get no further token. Your session at the issuer continues.`,
		Example: "  tidewire logout\n  tidewire logout --context staging",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if err := cn.CheckAddress(); err != nil {
				return err
			}
			store := cn.Login()
			if !store.Exists() {
				fmt.Fprintln(a.Out, "you were not signed in for", cn.Address())
				return nil
			}
			if err := store.Remove(); err != nil {
				return &problem.Error{ID: explain.ContextFile, What: "the tokens were not deleted", Err: err}
			}
			fmt.Fprintln(a.Out, "signed out of", store.For)
			return nil
		},
	}
	cn = a.Connection(c)
	for _, name := range []string{"certs", "token-file", "ca", "timeout"} {
		_ = c.Flags().MarkHidden(name) // fails only for unknown flags
	}
	return c
}
