package broker

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/auth/ca"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/plaintext"
	"github.com/tidewire/tidewire/proto/creds"
)

// certsDir is the directory with certificates in a data directory.
const certsDir = "certs"

// ownCerts is where the node keeps certificates that it has got from the cluster.
func (c *Config) ownCerts() string { return filepath.Join(c.DataDir, certsDir) }

// usesOwnCerts reports whether the node may replace its certificates by others from the cluster.
func (c *Config) usesOwnCerts() bool { return filepath.Clean(c.certsPath()) == c.ownCerts() }

// certsPath is the directory with the node's certificates; "" if it has none.
func (c *Config) certsPath() string {
	if c.Certs != "" || c.DataDir == "" {
		return c.Certs
	}
	path := c.ownCerts()
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return ""
	}
	return path
}

// secure reports whether the node has certificates, or gets them with its token before it listens.
func (c *Config) secure() bool { return c.certsPath() != "" || c.joinsWithToken() }

// joinsWithToken reports whether the token is for this node. Without other nodes it may be in the environment for client commands.
func (c *Config) joinsWithToken() bool { return c.Token != "" && c.others() != "" }

// openCerts reads the node's certificates, if there are any, and the cluster's secret beside them.
func (n *Node) openCerts() (err error) {
	cfg := n.config()
	n.secret = cfg.Secret
	path := cfg.certsPath()
	if path == "" {
		return nil
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrPermission) && cfg.Certs == "" {
		return err // the data directory belongs to another user
	}
	if err := ca.EnsureNode(path, cfg.hosts()); err != nil {
		return certsError(err)
	}
	if n.certs, err = creds.Open(path, creds.Node); err != nil {
		n.certs = nil
		if errors.Is(err, creds.ErrExpired) && cfg.joinsWithToken() && cfg.usesOwnCerts() {
			n.log.Warn("the node asks for new certificates with its token", zap.Error(err))
			return nil // getCerts does it
		}
		return certsError(err)
	}
	for _, file := range n.certs.Exposed() {
		n.log.Warn("every user of this machine can read a secret file: take that right from others with chmod", zap.String("file", file))
	}
	n.tls = n.certs.ServerConfig(serverProtocols...)
	if n.secret == "" {
		n.secret, err = readSecret(path)
	}
	return err
}

// certsPathFile holds the directory of the certificates with which the node last ran.
const certsPathFile = "certs.path"

// needCerts returns an error if the node ran with certificates before and has none now: without them it would let everybody do everything,
// only because a flag was forgotten. Config.Insecure allows it.
func (n *Node) needCerts() error {
	b, err := readAll(n.data.fs, certsPathFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	before := strings.TrimSpace(string(b))
	switch {
	case n.certs != nil:
		path, err := filepath.Abs(n.certs.Path())
		if err != nil || path == before {
			return err
		}
		return n.data.replace(certsPathFile, []byte(path+"\n"))
	case before == "" || n.config().Insecure:
		return nil
	}
	return &clusterError{explain.CertsForgotten, fmt.Errorf("this node ran with the certificates in %s, and now it has none: name their directory with --certs", before)}
}

// readSecret returns the cluster's secret from a directory of certificates; "" if it has none.
func readSecret(dir string) (string, error) {
	path := filepath.Join(dir, creds.SecretFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err == nil {
		b, err = plaintext.Decode(b)
	}
	secret := strings.TrimSpace(string(b))
	if err == nil && len(secret) < MinSecret {
		err = fmt.Errorf("%s: the cluster's secret has %d characters, at least %d are needed", path, len(secret), MinSecret)
	}
	if err != nil {
		return "", certsError(err)
	}
	return secret, nil
}

func certsError(err error) error {
	return &clusterError{explain.Certificates, fmt.Errorf("certificates: %w", err)}
}

// certsWarning is how long before its end a certificate is a problem. The node renews its own earlier, if it can.
const certsWarning = 30 * 24 * time.Hour

// certsInterval is how often the node looks for new certificates.
const certsInterval = 10 * time.Second

// renewInterval is how long the node waits after an attempt to renew its certificate. It begins to try months before the end.
const renewInterval = 10 * time.Minute

// watchCerts takes over new certificates, and renews the node's own, until the node stops. Connections that are open keep theirs.
func (n *Node) watchCerts() {
	tick := time.NewTicker(certsInterval)
	defer tick.Stop()
	var tried time.Time
	told := "" // the last error about a certificate that is valid for long
	for {
		n.refreshCerts()
		if time.Since(tried) > renewInterval {
			tried = time.Now()
			if err := n.renewCert(n.ctx); err != nil && n.ctx.Err() == nil && (ca.Due(n.certs.Leaf()) || err.Error() != told) {
				told = err.Error()
				n.log.Warn("the node's certificate could not be renewed; the node tries again", zap.Time("expires", n.certs.Leaf().NotAfter), zap.Error(err))
			}
		}
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// refreshCerts takes over certificates that have changed. It logs each error once.
func (n *Node) refreshCerts() {
	if n.certs == nil {
		return
	}
	n.refreshing.Lock()
	defer n.refreshing.Unlock()
	changed, err := n.certs.Refresh()
	switch {
	case err != nil && err.Error() != n.refreshError:
		n.refreshError = err.Error()
		n.log.Error("the new certificates cannot be used: the node goes on with the old ones", zap.Error(err))
	case err != nil:
	case changed:
		n.refreshError = ""
		n.log.Info("new certificates are in use", zap.String("holder", n.certs.Holder().Name), zap.Time("expire", n.certs.Leaf().NotAfter))
	default:
		n.refreshError = ""
	}
}
