package access

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const tokenLong = `A token proves who a client is, in place of a certificate, or lets new nodes join the cluster.
It is a secret text. The cluster stores only a hash of it, so nobody can show it again.

A client takes its token from TIDEWIRE_TOKEN, from --token-file, or from its context. A node
that joins takes it from --token.`

// TokenCommand returns `tidewire token`.
func TokenCommand(a *cli.App) *cobra.Command {
	c := &cobra.Command{
		Use:     "token",
		Aliases: []string{"tokens"},
		Short:   "Create, list and revoke tokens",
		Long:    tokenLong,
		Example: "  tidewire token create billing > billing.token\n  tidewire token create --node > join.token\n  tidewire token ls",
	}
	c.AddCommand(tokenCreateCommand(a), tokenLsCommand(a), tokenRevokeCommand(a))
	return c
}

// tokenJSON is a token as --json prints it.
type tokenJSON struct {
	ID      string    `json:"id" doc:"id of the token; it is not secret"`
	Who     string    `json:"who,omitempty" doc:"client that the token belongs to; missing for a token of nodes"`
	Node    bool      `json:"node" doc:"the token lets nodes join the cluster"`
	Created time.Time `json:"created" doc:"when the token was created"`
	Expires time.Time `json:"expires" doc:"when the token becomes invalid"`
}

// createdJSON is a token with its secret, which only token create prints.
type createdJSON struct {
	tokenJSON
	Token string `json:"token" doc:"the token itself, which is secret"`
}

func toTokenJSON(t *adminv1.Token) tokenJSON {
	return tokenJSON{
		ID:      t.Id,
		Who:     t.Who,
		Node:    t.Node,
		Created: *prose.TimeOf(t.CreateTime.AsTime()),
		Expires: *prose.TimeOf(t.ExpireTime.AsTime()),
	}
}

func (t *tokenJSON) holder() string {
	if t.Node {
		return "nodes that join"
	}
	return t.Who
}

func tokenCreateCommand(a *cli.App) *cobra.Command {
	var node bool
	var expires time.Duration
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:   "create [NAME]",
		Short: "Create a token and print it",
		Long: `Create a token for the client NAME, or with --node for nodes that join the cluster, and print
it. It cannot be shown again. If you write it to a file, as in the examples, the command lets
only you read that file.

A new client needs an ACL for everything but the state of the nodes and their metrics: see
tidewire acl --help.`,
		Example: `  tidewire token create billing > billing.token
  tidewire token create billing --expires 90d
  tidewire token create --node > join.token`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			request := &adminv1.CreateTokenRequest{Node: node}
			if (len(args) == 1) == node {
				return cli.Usage(c, errors.New("give either the name of a client, or --node for nodes that join"))
			}
			if len(args) == 1 {
				request.Who = args[0]
				if err := creds.ValidName(request.Who); err != nil {
					return cli.Usage(c, err)
				}
			}
			if c.Flags().Changed("expires") {
				if expires <= 0 {
					return cli.Usage(c,
						fmt.Errorf("--expires %s is not above 0: every token expires, at the latest after 10 years",
							expires))
				}
				request.Lifetime = durationpb.New(expires)
			}
			var got *adminv1.CreateTokenResponse
			err := cn.Access(c.Context(), "no token was created",
				func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
					got, err = s.CreateToken(ctx, request)
					return err
				})
			if err != nil {
				return err
			}
			out := createdJSON{tokenJSON: toTokenJSON(got.Token), Token: got.Secret}
			if err := restrictToOwner(a.Out); err != nil {
				fmt.Fprintf(a.Err,
					"note: other users of this machine may be able to read the file with the token: %v\n", err)
			}
			return v.Print(out, func() {
				fmt.Fprintf(a.Err, "token %s for %s, valid until %s\n",
					out.ID, out.holder(), out.Expires.Format(time.RFC3339))
				fmt.Fprintln(a.Out, out.Token)
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().BoolVar(&node, "node", false, "create a token that lets nodes join the cluster")
	c.Flags().DurationVar(&expires, "expires", 0, "how long the token is valid: 12h, 90d (default 30d, or 1d with --node)")
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) ([]string, error) {
		if len(args) > 0 || node {
			return nil, nil
		}
		return ruleNames(ctx, conn)
	})
	v = a.View(c, createdJSON{})
	return c
}

// restrictToOwner makes out readable only by its owner, if it is a regular file. A shell creates files that everybody
// can read.
func restrictToOwner(out io.Writer) error {
	f, ok := cli.Unescaped(out).(*os.File)
	if !ok {
		return nil
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() || info.Mode()&0o077 == 0 {
		return err
	}
	return f.Chmod(info.Mode().Perm() &^ 0o077)
}

func tokenLsCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the tokens that are valid",
		Example: "  tidewire token ls\n  tidewire token ls -o json",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var got *adminv1.ListTokensResponse
			err := cn.Access(c.Context(), "cannot list the tokens",
				func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
					got, err = s.ListTokens(ctx, &adminv1.ListTokensRequest{})
					return err
				})
			if err != nil {
				return err
			}
			out := []tokenJSON{}
			rows := [][]string{{"ID", "FOR", "CREATED", "EXPIRES"}}
			for _, t := range got.Tokens {
				j := toTokenJSON(t)
				out = append(out, j)
				rows = append(rows,
					[]string{j.ID, j.holder(), j.Created.Format(time.RFC3339), j.Expires.Format(time.RFC3339)})
			}
			return v.Print(out, func() {
				if len(out) == 0 {
					fmt.Fprintln(a.Err, "there are no tokens; create one with `tidewire token create NAME`")
					return
				}
				a.Headed(rows)
			})
		},
	}
	cn = a.Connection(c)
	v = a.View(c, []tokenJSON{})
	return c
}

func tokenRevokeCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "revoke ID",
		Aliases: []string{"rm"},
		Short:   "Make a token invalid",
		Long: `Make a token invalid. Clients that are connected with it are disconnected within seconds. Nodes
that have joined with it stay in the cluster.

ID is the one that tidewire token ls shows, not the token itself.`,
		Example: "  tidewire token ls\n  tidewire token revoke GRZ5W2QK",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if len(args[0]) != 8 { // the error does not repeat it: it may be the token
				return cli.Usage(c, errors.New(
					"give the id of the token, which has 8 characters, and not the token itself: see tidewire token ls"))
			}
			var got *adminv1.RevokeTokenResponse
			err := cn.Access(c.Context(), "no token was revoked",
				func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
					got, err = s.RevokeToken(ctx, &adminv1.RevokeTokenRequest{TokenId: args[0]})
					return err
				})
			if err != nil {
				return err
			}
			if got.Token == nil {
				return &problem.Error{
					ID:   explain.UnknownToken,
					What: "no token was revoked",
					Err:  fmt.Errorf("there is no token %s", args[0]),
				}
			}
			a.PassWarning(got.Warning)
			out := toTokenJSON(got.Token)
			return v.Print(out, func() { fmt.Fprintf(a.Out, "token %s for %s is revoked\n", out.ID, out.holder()) })
		},
	}
	cn = a.Connection(c)
	cn.CompleteWith(c, func(ctx context.Context, conn *grpc.ClientConn, args []string) (ids []string, err error) {
		if len(args) > 0 {
			return nil, nil
		}
		got, err := adminv1.NewAccessServiceClient(conn).ListTokens(ctx, &adminv1.ListTokensRequest{})
		for _, t := range got.GetTokens() {
			j := toTokenJSON(t)
			ids = append(ids, j.ID+"\t"+j.holder())
		}
		return ids, err
	})
	v = a.View(c, tokenJSON{})
	return c
}
