package access

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// revocationJSON is a revocation as --json prints it.
type revocationJSON struct {
	Key     string    `json:"key" doc:"id of the key whose certificates are revoked: the SHA-256 of the public key"`
	Role    string    `json:"role,omitempty" doc:"node or client; missing if only the key was named"`
	Name    string    `json:"name,omitempty" doc:"name in the certificate; missing if only the key or a node was named"`
	Node    uint64    `json:"node,omitempty" doc:"number of a node that had the certificate when it was revoked"`
	Revoked time.Time `json:"revoked" doc:"when the certificate was revoked"`
}

func toRevocationJSON(r *adminv1.Revocation) revocationJSON {
	return revocationJSON{
		Key:     r.KeyId,
		Role:    r.Role,
		Name:    r.Who,
		Node:    r.Node,
		Revoked: *prose.TimeOf(r.RevokeTime.AsTime()),
	}
}

// holder says whose certificate it is; "" if that is not known.
func (r *revocationJSON) holder() string {
	if r.Node != 0 {
		return fmt.Sprint("node ", r.Node)
	}
	return strings.TrimSpace(r.Role + " " + r.Name)
}

const notRevoked = "no certificate was revoked"

func certRevokeCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	request := new(adminv1.RevokeCertificateRequest)
	c := &cobra.Command{
		Use:   "revoke NAME | FILE | KEY | --node NODE",
		Short: "Make the certificate of a client or node invalid",
		Long: `Make the certificate of a client or node invalid, on all nodes and for all protocols. Connections
that use it end within seconds. This cannot be undone.

The cluster revokes the key of the certificate, so renewed certificates with that key are
invalid too. The name and its ACLs stay: a certificate with a new key works at once.

NAME is a client or node whose certificate is in the directory of --certs. FILE is a certificate.
KEY is the id of a key, as tidewire cert ls -o json shows it.

The cluster refuses to revoke the certificate with which you call it, so an administrator always
remains. It revokes the certificate of one of its nodes only with --force. tidewire cluster
remove revokes the certificate of the node that leaves.`,
		Example: "  tidewire cert revoke billing\n  tidewire cert revoke stolen/client.crt\n  tidewire cert revoke --node 3 --force\n  tidewire cert revoked",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			if (len(args) == 1) == (request.Node != 0) {
				return cli.Usage(c,
					errors.New("give either the NAME, FILE or KEY of a certificate, or the number of a node with --node"))
			}
			if len(args) == 1 {
				if err := nameCertificate(request, args[0], cn.ProofSource(cn.Address()).Certs); err != nil {
					return err
				}
			}
			var got *adminv1.RevokeCertificateResponse
			err := cn.Access(c.Context(), notRevoked, func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
				got, err = s.RevokeCertificate(ctx, request)
				return err
			})
			if p, ok := errors.AsType[*problem.Error](err); ok && p.ID == explain.Lockout {
				p.Todo = "make a new certificate for an administrator with `tidewire cert client NAME`, and run this command with it"
			}
			if err != nil {
				return err
			}
			a.PassWarning(got.Warning)
			out := toRevocationJSON(got.Revocation)
			return v.Print(out, func() {
				if out.holder() == "" {
					fmt.Fprintf(a.Out, "the certificates with the key %s are revoked\n", out.Key)
					return
				}
				fmt.Fprintf(a.Out, "the certificate of %s is revoked\n", out.holder())
				fmt.Fprintln(a.Err,
					"a renewal does not make it valid again: for a certificate with a new key, remove the old files and make new ones")
			})
		},
	}
	cn = a.Connection(c)
	c.Flags().Uint64Var(&request.Node, "node", 0, "revoke the certificate that the `NODE` with this number has")
	c.Flags().BoolVar(&request.Force, "force", false,
		"revoke the certificate of a node of the cluster, which stops that node")
	c.ValidArgsFunction = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault) // files
	cn.CompleteNodes(c, "node")
	v = a.View(c, revocationJSON{})
	return c
}

// nameCertificate fills in r for the certificate that arg names: a key id, a holder or a file. dir is the caller's
// directory of certificates, or "".
func nameCertificate(r *adminv1.RevokeCertificateRequest, arg, dir string) error {
	if key := strings.ToLower(arg); creds.IsKeyID(key) {
		r.KeyId = key
		return nil
	}
	cert, err := findCertificate(arg, dir)
	if err == nil && cert.IsCA {
		err = fmt.Errorf(
			"%s begins with the certificate of a CA: to stop trusting a CA, take it out of ca.crt on all nodes",
			arg)
	}
	var h creds.Holder
	if err == nil {
		h, err = creds.HolderOf(cert)
	}
	if err != nil {
		return &problem.Error{
			ID:   explain.UnknownCert,
			What: notRevoked,
			Err:  err,
			Code: problem.ExitUsage,
			Todo: "name the file of the certificate; `tidewire cert ls` lists those in the directory of the CA",
		}
	}
	r.KeyId = creds.KeyID(cert)
	r.Role = string(h.Role)
	r.Who = h.Name
	return nil
}

// findCertificate returns the certificate of the holder in dir that has the name arg, or else the one in the file arg.
func findCertificate(arg, dir string) (*x509.Certificate, error) {
	if dir == "" {
		dir = defaultCerts
	}
	dir, err := config.ParsePath(dir)
	if err != nil {
		return nil, err
	}
	found, _ := ca.List(dir) // without the directory, arg can still be a file
	found = slices.DeleteFunc(found, func(e ca.Entry) bool { return e.Holder.Name == "" || e.Holder.Name != arg })
	if len(found) == 0 {
		cert, err := ca.ReadCertificate(arg)
		switch {
		case err != nil && creds.HasSecret(arg):
			err = errors.New("this looks like a token, not a certificate: `tidewire token revoke ID` revokes tokens")
		case errors.Is(err, os.ErrNotExist):
			err = fmt.Errorf("%q is neither a file nor the name of a certificate in %s", arg, dir)
		}
		return cert, err
	}
	var files []string
	for _, e := range found {
		files = append(files, filepath.Join(dir, e.File))
	}
	if slices.ContainsFunc(found, func(e ca.Entry) bool { return creds.KeyID(e.Cert) != creds.KeyID(found[0].Cert) }) {
		return nil, fmt.Errorf("%s has certificates with different keys: %s", arg, strings.Join(files, ", "))
	}
	return found[0].Cert, nil
}

func certRevokedCommand(a *cli.App) *cobra.Command {
	var v *cli.View
	var cn *cli.Connection
	c := &cobra.Command{
		Use:     "revoked",
		Short:   "List the certificates that the cluster has revoked",
		Example: "  tidewire cert revoked\n  tidewire cert revoked -o json",
		Args:    cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var got *adminv1.ListRevocationsResponse
			err := cn.Access(c.Context(), "cannot list the revoked certificates",
				func(ctx context.Context, s adminv1.AccessServiceClient) (err error) {
					got, err = s.ListRevocations(ctx, &adminv1.ListRevocationsRequest{})
					return err
				})
			if err != nil {
				return err
			}
			out := []revocationJSON{}
			rows := [][]string{{"HOLDER", "REVOKED", "KEY"}}
			for _, r := range got.Revocations {
				j := toRevocationJSON(r)
				out = append(out, j)
				rows = append(rows, []string{prose.OrDash(j.holder()), j.Revoked.Format(time.RFC3339), j.Key})
			}
			return v.Print(out, func() {
				if len(out) == 0 {
					fmt.Fprintln(a.Err, "no certificate is revoked")
					return
				}
				a.Headed(rows)
			})
		},
	}
	cn = a.Connection(c)
	v = a.View(c, []revocationJSON{})
	return c
}
