package env

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/tidewire/tidewire/broker/internal/base/sys"
)

// CertsDir is the directory with certificates in a data directory.
const CertsDir = "certs"

// OwnCerts is where the node keeps certificates that it has got from the cluster.
func (c *Config) OwnCerts() string { return filepath.Join(c.DataDir, CertsDir) }

// UsesOwnCerts reports whether the node may replace its certificates by others from the cluster.
func (c *Config) UsesOwnCerts() bool { return filepath.Clean(c.CertsPath()) == c.OwnCerts() }

// CertsPath is the directory with the node's certificates; "" if it has none.
func (c *Config) CertsPath() string {
	if c.Certs != "" || c.DataDir == "" {
		return c.Certs
	}
	path := c.OwnCerts()
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return ""
	}
	return path
}

// secure reports whether the node has certificates, or gets them with its token before it listens.
func (c *Config) secure() bool { return c.CertsPath() != "" || c.JoinsWithToken() }

// JoinsWithToken reports whether the node joins a cluster with Config.Token. If no other nodes are configured, the
// token may be in the environment only for client commands.
func (c *Config) JoinsWithToken() bool { return c.Token != "" && c.Others() != "" }

// Hosts are the names and addresses at which others reach the node. Its certificate is for them.
func (c *Config) Hosts() (hosts []string) {
	for _, address := range []string{c.Advertise, c.Address, c.AdminAddress, c.ExternalAdvertise, c.NATSExternalAdvertise} {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			continue // this address is not set
		}
		ip := net.ParseIP(host)
		unspecified := ip != nil && ip.IsUnspecified()
		if host == "" || unspecified {
			host = sys.OwnAddress()
		}
		if !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}
