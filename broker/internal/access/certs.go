package access

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// OpenCerts reads the node's certificates, if there are any, and the cluster's secret beside them.
func (gd *Guard) OpenCerts() (err error) {
	cfg := gd.Config()
	gd.Secret = cfg.Secret
	path := cfg.CertsPath()
	if path == "" {
		return nil
	}
	if _, err := os.Stat(path); errors.Is(err, fs.ErrPermission) && cfg.Certs == "" {
		return err // the data directory belongs to another user
	}
	if err := ca.EnsureNode(path, cfg.Hosts()); err != nil {
		return env.CertsError(err)
	}
	gd.Certs, err = creds.Open(path, creds.Node)
	if err != nil {
		gd.Certs = nil
		if errors.Is(err, creds.ErrExpired) && cfg.JoinsWithToken() && cfg.UsesOwnCerts() {
			gd.Log.Warn("the node asks for new certificates with its token", zap.Error(err))
			return nil // GetCerts does it
		}
		return env.CertsError(err)
	}
	for _, file := range gd.Certs.Exposed() {
		gd.Log.Warn("every user of this machine can read a secret file: take that permission from others with chmod",
			zap.String("file", file))
	}
	gd.TLS = gd.Certs.ServerConfig(serverProtocols...)
	if gd.Secret == "" {
		gd.Secret, err = readSecret(path)
	}
	return err
}

// readSecret returns the cluster's secret from a directory of certificates; "" if it has none.
func readSecret(dir string) (string, error) {
	path := filepath.Join(dir, creds.SecretFile)
	b, err := creds.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", env.CertsError(err)
	}
	text := string(b)
	// A secret of several lines, as `openssl rand -base64 64` prints it, is the same with the line ends of Windows.
	if first, _, _ := strings.Cut(text, "\n"); strings.HasSuffix(first, "\r") {
		text = strings.ReplaceAll(text, "\r\n", "\n")
	}
	secret := strings.TrimSpace(text)
	if len(secret) < env.MinSecret {
		err = fmt.Errorf("%s: the cluster's secret has %d characters, at least %d are needed", path, len(secret),
			env.MinSecret)
		return "", env.CertsError(err)
	}
	return secret, nil
}

// RefreshCerts loads the certificates again if their files have changed. It logs each error once.
func (gd *Guard) RefreshCerts() {
	if gd.Certs == nil {
		return
	}
	gd.refreshing.Lock()
	defer gd.refreshing.Unlock()
	changed, err := gd.Certs.Refresh()
	switch {
	case err != nil && err.Error() != gd.refreshError:
		gd.refreshError = err.Error()
		gd.Log.Error("the new certificates cannot be used: the node continues with the old ones", zap.Error(err))
	case err != nil:
	case changed:
		gd.refreshError = ""
		gd.Log.Info("new certificates are in use",
			zap.String("holder", gd.Certs.Holder().Name), zap.Time("expire", gd.Certs.Leaf().NotAfter))
	default:
		gd.refreshError = ""
	}
}

// serverProtocols are the ALPN protocols that the node offers, the preferred first. HTTP/1.1 comes before h2, so tools
// that know both get the web pages. gRPC clients know only h2.
var serverProtocols = []string{creds.ProtocolPeer, creds.ProtocolClient, "http/1.1", "h2"}
