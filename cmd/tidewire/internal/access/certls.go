package access

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// certJSON is a certificate as --json prints it.
type certJSON struct {
	Name      string     `json:"name" doc:"name of the node, client or CA; empty if the file cannot be read"`
	Role      string     `json:"role" doc:"node, client or ca; empty if the file cannot be read"`
	Status    string     `json:"status" doc:"valid, expires soon (within 30 days), expired, not valid yet, or unusable"`
	Reason    string     `json:"reason,omitempty" doc:"why the certificate is unusable"`
	DaysLeft  int        `json:"days_left" doc:"days until the certificate expires; 0 if it has expired"`
	NotBefore *time.Time `json:"not_before,omitempty" doc:"when the certificate begins to be valid"`
	NotAfter  *time.Time `json:"not_after,omitempty" doc:"when the certificate expires"`
	Hosts     []string   `json:"hosts,omitempty" doc:"names and addresses of a node"`
	Issuer    string     `json:"issuer,omitempty" doc:"name of the CA that made the certificate"`
	Key       string     `json:"key,omitempty" doc:"id of the key, which tidewire cert revoke takes: the SHA-256 of the public key"`
	File      string     `json:"file" doc:"file of the certificate, in the directory of --certs"`
}

// expiresSoon is how long before its expiry a certificate gets the status "expires soon".
const expiresSoon = 30 * 24 * time.Hour

const (
	certValid    = "valid"
	certSoon     = "expires soon"
	certExpired  = "expired"
	certEarly    = "not valid yet"
	certUnusable = "unusable"
)

func certToJSON(e *ca.Entry, now time.Time) certJSON {
	j := certJSON{Name: e.Holder.Name, Role: string(e.Holder.Role), Status: certUnusable, File: e.File}
	if e.Err != nil {
		j.Reason = e.Err.Error()
	}
	c := e.Cert
	if c == nil {
		return j
	}
	if c.IsCA {
		j.Name = c.Subject.CommonName
		j.Role = "ca"
	}
	before := c.NotBefore.UTC()
	after := c.NotAfter.UTC()
	left := c.NotAfter.Sub(now)
	j.NotBefore = &before
	j.NotAfter = &after
	j.Hosts = hostsOf(c)
	j.Issuer = c.Issuer.CommonName
	j.Key = creds.KeyID(c)
	j.DaysLeft = max(0, int(math.Round(left.Hours()/24)))
	switch {
	case e.Err != nil:
	case left < 0:
		j.Status = certExpired
	case now.Before(before):
		j.Status = certEarly
	case left <= expiresSoon:
		j.Status = certSoon
	default:
		j.Status = certValid
	}
	return j
}

func hostsOf(c *x509.Certificate) []string {
	hosts := append([]string{}, c.DNSNames...)
	for _, ip := range c.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

func (v *certs) lsCommand() *cobra.Command {
	var out *cli.View
	c := &cobra.Command{
		Use:     "ls",
		Aliases: []string{"list"},
		Short:   "List the certificates, and when they expire",
		Long: `List the certificates in a directory, and when they expire. The directory can be that of the CA,
of a node or of a client.`,
		Example: "  tidewire cert ls\n  tidewire cert ls -o wide --certs /etc/tidewire/certs",
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			found, err := ca.List(v.path())
			if err != nil {
				p := v.failed("the certificates cannot be listed", err)
				if errors.Is(err, fs.ErrNotExist) {
					p.Todo = "name the directory with --certs, or make a CA with `tidewire cert init`"
				}
				return p
			}
			list := []certJSON{}
			now := time.Now()
			for i := range found {
				list = append(list, certToJSON(&found[i], now))
			}
			return out.Print(list, func() { v.printList(list, out.Wide()) })
		},
	}
	out = v.app.View(c, []certJSON{})
	return c
}

func (v *certs) printList(list []certJSON, wide bool) {
	if len(list) == 0 {
		fmt.Fprintf(v.app.Err, "there are no certificates in %s; make a CA with `tidewire cert init`\n", v.path())
		return
	}
	rows := [][]string{{"NAME", "ROLE", "DAYS LEFT", "STATUS", "FILE"}}
	if wide {
		rows[0] = append(rows[0], "EXPIRES", "HOSTS", "ISSUER")
	}
	due := 0         // certificates that need renewal
	expiring := true // all CAs have expired or expire soon
	for _, j := range list {
		status := j.Status
		left := "-"
		expires := "-"
		if j.Reason != "" {
			status += ": " + j.Reason
		}
		if j.NotAfter != nil {
			left = strconv.Itoa(j.DaysLeft)
			expires = j.NotAfter.Format(time.RFC3339)
		}
		row := []string{prose.OrDash(j.Name), prose.OrDash(j.Role), left, status, j.File}
		if wide {
			row = append(row, expires, prose.OrDash(strings.Join(j.Hosts, " ")), prose.OrDash(j.Issuer))
		}
		rows = append(rows, row)
		soon := j.Status == certExpired || j.Status == certSoon
		switch {
		case j.Role == "ca":
			expiring = expiring && soon
		case soon:
			due++
		}
	}
	v.app.Headed(rows)
	switch {
	case due > 0 && expiring:
		fmt.Fprintln(v.app.Err,
			"no certificate outlives its CA: make a new CA in another directory with `tidewire cert init --certs DIR`")
	case due > 0:
		fmt.Fprintf(v.app.Err, "%s: run `tidewire cert renew`\n",
			prose.Numbered(due, "certificate needs to be renewed", "certificates need to be renewed"))
	}
}

// completeNames completes the names of nodes and clients.
func (v *certs) completeNames(_ *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	found, _ := ca.List(v.path()) // after an error, there is nothing to suggest
	for i := range found {
		if e := &found[i]; e.Holder.Name != "" {
			names = append(names, e.Holder.Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}
