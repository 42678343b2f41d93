package serve

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
)

// secureDev finds the certificates of the nodes that dev runs. If they are to use TLS (wanted) and have no
// certificates, it makes some.
func (v *server) secureDev(c *cobra.Command, wanted bool) error {
	if !c.Flags().Changed("join") && v.token == "" { // the token in the environment is then that of a client
		v.fixed = append(v.fixed, config.Given{Key: "token", Value: "none", Origin: "dev"})
	}
	loaded, err := v.loadEarly(c, wanted)
	if err != nil {
		return err
	}
	own := filepath.Join(v.data, "certs")
	switch _, err := os.Stat(own); {
	case wanted && c.Flags().Changed("certs"):
		return cli.Usage(c, errors.New("--tls makes certificates, and --certs names some: give one of them"))
	case wanted:
		if _, err := ca.Init(own); err != nil && !errors.Is(err, fs.ErrExist) {
			return &problem.Error{ID: explain.Certificates, What: "the certificates were not made", Err: err}
		}
		v.certs = own
		v.fixed = append(v.fixed, config.Given{Key: "certs", Value: own, Origin: "--tls"}) // goes before TIDEWIRE_CERTS
	case loaded.Certs != "":
		v.certs = loaded.Certs
	case err == nil:
		v.certs = own
	default:
		return nil
	}
	if err := ca.EnsureNode(v.certs, nil); err != nil {
		return &problem.Error{ID: explain.Certificates, What: "the node has no certificate", Err: err}
	}
	return nil
}

// loadEarly loads the configuration before secureDev has made the certificates. With --tls, it accepts settings that
// need them.
func (v *server) loadEarly(c *cobra.Command, tls bool) (*config.Loaded, error) {
	if tls {
		fixed := v.fixed
		defer func() { v.fixed = fixed }()
		// The real path depends on the result.
		v.fixed = append(fixed, config.Given{Key: "certs", Value: "certs", Origin: "--tls"})
	}
	_, loaded, err := v.load(c)
	return loaded, err
}

// certsAdvice is the command that makes other commands use the certificates, if they include those of a client.
func (v *server) certsAdvice() string {
	dir, err := filepath.Abs(v.certs)
	if v.certs == "" || err != nil {
		return ""
	}
	if _, err := os.Stat(filepath.Join(dir, creds.Client.CertFile())); err != nil {
		return ""
	}
	return fmt.Sprintf("  export TIDEWIRE_CERTS=%s\n", prose.QuoteArg(dir))
}
