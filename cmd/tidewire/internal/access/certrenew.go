package access

import (
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func (v *certs) renewCommand() *cobra.Command {
	var hosts []string
	var all bool
	c := &cobra.Command{
		Use:   "renew [NAME | FILE]...",
		Short: "Renew certificates",
		Long: `Renew the certificates that have less than a third of their lifetime left, or those of the nodes
and clients that you name. Names, keys and hosts stay the same, so only the file of the
certificate changes: copy it to the machine of the node or client. A running node reads it within
a minute.

Nodes that have ca.key, and nodes that joined with a token, renew their certificates themselves.`,
		Example: "  tidewire cert renew\n  tidewire cert renew b --host new.example.org\n  tidewire cert renew --certs /etc/tidewire/certs   # each night, from cron",
		RunE: func(c *cobra.Command, args []string) error {
			if all && len(args) > 0 {
				return cli.Usage(c, errors.New("--all and NAME exclude each other"))
			}
			if len(hosts) > 0 && len(args) != 1 {
				return cli.Usage(c, errors.New("--host needs the NAME of one node"))
			}
			for _, h := range hosts {
				if _, _, err := ca.ParseHost(h); err != nil {
					return cli.Usage(c, fmt.Errorf("--host: %w", err))
				}
			}
			return v.renew(args, all, hosts)
		},
		ValidArgsFunction: v.completeNames,
	}
	c.Flags().BoolVar(&all, "all", false, "renew all certificates, even those that are far from expiry")
	hostFlag(v.app, c, &hosts, "`HOST` to add to the certificate of a node; repeatable")
	return c
}

// renew renews the certificates that args name, or else those that are due. It continues after a failure, and reports
// all failures at the end.
func (v *certs) renew(args []string, all bool, hosts []string) error {
	authority, err := ca.Open(v.path())
	if err != nil {
		return v.failed("no certificate was renewed", err)
	}
	found, err := ca.List(v.path())
	if err != nil {
		return v.failed("no certificate was renewed", err)
	}
	files, err := v.selected(found, args, all)
	if err != nil {
		return err
	}
	var failed []error
	elsewhere := false // other machines have copies
	for _, f := range files {
		if err := authority.Renew(f, hosts...); err != nil {
			failed = append(failed, err)
			continue
		}
		fmt.Fprintf(v.app.Out, "%s is renewed\n", f)
		elsewhere = elsewhere || filepath.Dir(f) != v.path()
	}
	if elsewhere {
		fmt.Fprintln(v.app.Err, "copy the new files to the machines of these nodes and clients")
	}
	if len(failed) > 0 {
		return v.failed("not all certificates were renewed", errors.Join(failed...))
	}
	if len(files) == 0 {
		fmt.Fprintln(v.app.Err, "no certificate needs to be renewed yet; --all renews them anyway")
	}
	return nil
}

// selected returns the files to renew: those that args name by holder or by path. Without args, it returns the
// certificates of nodes and clients that are due, or all of them if all is set.
func (v *certs) selected(found []ca.Entry, args []string, all bool) (files []string, err error) {
	if len(args) == 0 {
		for i := range found {
			e := &found[i]
			if e.Cert != nil && !e.Cert.IsCA && (all || ca.Due(e.Cert) || time.Until(e.Cert.NotAfter) <= expiresSoon) {
				files = append(files, filepath.Join(v.path(), e.File))
			}
		}
		return files, nil
	}
	for _, arg := range args {
		before := len(files)
		for i := range found {
			e := &found[i]
			file := filepath.Join(v.path(), e.File)
			if e.Holder.Name == arg || e.File == filepath.Clean(arg) || file == filepath.Clean(arg) {
				files = append(files, file)
			}
		}
		if len(files) == before {
			return nil, &problem.Error{
				ID:   explain.UnknownCert,
				What: fmt.Sprintf("there is no certificate of %q in %s", arg, v.path()),
				Code: problem.ExitUsage,
			}
		}
	}
	return files, nil
}
