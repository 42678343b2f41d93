package access

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

const certLong = `Certificates prove who nodes and clients are, and encrypt their connections. A cluster has one
CA, which makes them.

The CA is a directory: --certs, TIDEWIRE_CERTS, or ./certs. Only revoke and revoked need a running
node. No command replaces a private key or a CA.

  ca.crt                     the CA; every node and client has a copy
  ca.key                     makes certificates: keep it secret, and keep a copy
  cluster.secret             only for nodes
  client.crt, client.key     the client admin, who may do everything
  nodes/NAME, clients/NAME   all files of another node or client: copy the directory to its machine

A node that finds ca.key in its directory makes its own certificate.`

const certExample = `  tidewire cert init
  tidewire server --data data --certs certs              # the first node
  tidewire cert node b --host b.example.org              # for a node on another machine
  tidewire cert client billing                           # for an application
  tidewire stream ls --certs certs/clients/billing
  tidewire cert ls`

// defaultCerts is the directory of the CA without --certs and TIDEWIRE_CERTS.
const defaultCerts = "certs"

// certs is what the commands for certificates have in common.
type certs struct {
	app *cli.App
	dir string // --certs
}

// CertCommand returns `tidewire cert`.
func CertCommand(a *cli.App) *cobra.Command {
	v := &certs{app: a}
	c := &cobra.Command{
		Use:     "cert",
		Aliases: []string{"certs"},
		Short:   "Make, renew and revoke the certificates of nodes and clients",
		Long:    certLong,
		Example: certExample,
	}
	c.AddCommand(v.initCommand(), v.nodeCommand(), v.clientCommand(), v.lsCommand(), v.renewCommand())
	for _, sub := range c.Commands() {
		sub.Flags().StringVar(&v.dir, "certs", "", "`DIR` of the CA (default TIDEWIRE_CERTS, or "+defaultCerts+")")
		_ = sub.MarkFlagDirname("certs") // fails only for unknown flags
	}
	// They ask a node, so their --certs names the caller's own certificates.
	c.AddCommand(certRevokeCommand(a), certRevokedCommand(a))
	return c
}

// path returns the directory of the CA.
func (v *certs) path() string {
	for _, dir := range []string{v.dir, v.app.Getenv("TIDEWIRE_CERTS")} {
		if dir != "" {
			return filepath.Clean(dir)
		}
	}
	return defaultCerts
}

// failed returns err as a problem that says what was not done.
func (v *certs) failed(what string, err error) *problem.Error {
	p := &problem.Error{ID: explain.CertFailed, What: what, Err: err}
	switch {
	case errors.Is(err, ca.ErrNoKey):
		p.ID = explain.NoCAKey
	case errors.Is(err, fs.ErrExist):
		p.ID = explain.CertExists
	case errors.Is(err, fs.ErrPermission):
		p.Todo = "run the command as the user that owns the directory, or name another directory with --certs"
	}
	return p
}

func (v *certs) initCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "init",
		Short: "Make the CA of a new cluster, and the certificate of its administrator",
		Long: `Make the CA of a new cluster, and the certificate of its administrator: the client admin.

If the directory has ca.crt and ca.key of your own, the command uses them. It makes only what is
missing.`,
		Example: "  tidewire cert init\n  tidewire cert init --certs /etc/tidewire/certs",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			dir := v.path()
			made := "a new CA"
			if _, err := os.Lstat(filepath.Join(dir, creds.CAKeyFile)); err == nil {
				made = "the CA that was there"
			}
			if _, err := ca.Init(dir); errors.Is(err, fs.ErrExist) {
				return &problem.Error{
					ID:   explain.CertExists,
					What: "there is a CA in " + dir + " already",
					Todo: "make certificates with `tidewire cert node NAME` and `tidewire cert client NAME`, " +
						"or choose another directory with --certs for the CA of another cluster",
				}
			} else if err != nil {
				return v.failed("no CA was made", err)
			}
			full, err := filepath.Abs(dir)
			if err != nil {
				full = dir
			}
			fmt.Fprintf(v.app.Out, "%s has %s, and the certificate of the client %s\n", dir, made, ca.Admin)
			fmt.Fprintf(v.app.Err, "keep %s secret: it can make a certificate for any node or client of this cluster\n"+
				"start a node, and use it:\n  tidewire server --data DIR --certs %s\n  export TIDEWIRE_CERTS=%s\n",
				filepath.Join(dir, creds.CAKeyFile), prose.QuoteArg(dir), prose.QuoteArg(full))
			return nil
		},
	}
}

func (v *certs) nodeCommand() *cobra.Command {
	var hosts []string
	c := &cobra.Command{
		Use:   "node NAME",
		Short: "Make the certificate of a node on another machine",
		Long: `Make a directory with all that a node on another machine needs: its certificate and key, the CA,
and the secret of the cluster. Copy it to the machine, and start the node with --certs.

Tidewire's own clients accept a node of the cluster at any address. Browsers and other clients
accept it only at the hosts in its certificate: NAME, localhost, and those of --host.`,
		Example: "  tidewire cert node b --host b.example.org --host 10.0.0.2\n  scp -r certs/nodes/b b.example.org:/etc/tidewire/certs",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			for _, h := range hosts {
				if _, _, err := ca.ParseHost(h); err != nil {
					return cli.Usage(c, fmt.Errorf("--host: %w", err))
				}
			}
			h := creds.Holder{Role: creds.Node, Name: args[0]}
			return v.write(c, h, func(a *ca.Authority, dir string) error { return a.WriteNode(dir, h.Name, hosts) })
		},
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	hostFlag(v.app, c, &hosts, "`HOST` of the node, a name or an IP address; repeatable")
	return c
}

func hostFlag(a *cli.App, c *cobra.Command, hosts *[]string, usage string) {
	c.Flags().StringSliceVar(hosts, "host", nil, usage)
	a.CompleteFlag(c, "host", cobra.NoFileCompletions)
}

func (v *certs) clientCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "client NAME",
		Short: "Make the certificate of a client",
		Long: `Make a directory with all that a client needs: its certificate and key, and the CA. Copy it to
the client's machine. Commands take it with --certs or TIDEWIRE_CERTS.

A new client needs an ACL for everything but the state of the nodes and their metrics (tidewire
acl allow). tidewire cert revoke makes a certificate invalid.`,
		Example: "  tidewire cert client billing\n  tidewire acl allow billing read 'orders.>'\n  tidewire sub 'orders.>' --certs certs/clients/billing",
		Args:    cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			h := creds.Holder{Role: creds.Client, Name: args[0]}
			return v.write(c, h, func(a *ca.Authority, dir string) error { return a.WriteClient(dir, h.Name) })
		},
		ValidArgsFunction: cobra.NoFileCompletions,
	}
}

// write creates the directory of a node or client by calling make, and tells the user what to do with it.
func (v *certs) write(c *cobra.Command, h creds.Holder, make func(a *ca.Authority, dir string) error) error {
	if err := creds.ValidName(h.Name); err != nil {
		return cli.Usage(c, err)
	}
	dir := ca.HolderDir(v.path(), h)
	a, err := ca.Open(v.path())
	if err == nil {
		err = make(a, dir)
	}
	var made *creds.Dir
	if err == nil {
		made, err = creds.Open(dir, h.Role)
	}
	if err != nil {
		p := v.failed(fmt.Sprintf("no certificate was made for the %s %s", h.Role, h.Name), err)
		if p.ID == explain.CertExists {
			p.Todo = fmt.Sprintf(
				"use it, or renew it with `tidewire cert renew %s`; for a new private key, first remove %s",
				h.Name, prose.QuoteArg(dir))
		}
		return p
	}
	hosts := ""
	if all := hostsOf(made.Leaf()); len(all) > 0 {
		hosts = ", for " + strings.Join(all, ", ")
	}
	fmt.Fprintf(v.app.Out, "%s has the certificate of the %s %s%s\n", dir, h.Role, h.Name, hosts)
	if h.Role == creds.Node {
		fmt.Fprintln(v.app.Err,
			"copy the directory to its machine, and start the node there:\n  tidewire server --data DIR --certs COPY --join HOST")
	} else {
		fmt.Fprintf(v.app.Err,
			"give the client a permission, and use its certificate:\n  tidewire acl allow %s read SUBJECT\n  tidewire sub SUBJECT --certs %s\n",
			h.Name, prose.QuoteArg(dir))
	}
	return nil
}
