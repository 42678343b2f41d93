package harness

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// secure reports whether the nodes of clusters use TLS.
func secure() bool { return os.Getenv("TIDEWIRE_TLS") != "" }

// certs makes a directory with a CA and the certificate of an administrator. The nodes make their own there.
var certs = sync.OnceValues(func() (*creds.Dir, error) {
	dir, err := buildDir()
	if err != nil {
		return nil, err
	}
	dir = filepath.Join(dir, "certs")
	if _, err := ca.Init(dir); err != nil {
		return nil, err
	}
	return creds.Open(dir, creds.Client)
})

// Certificates returns the directory with which another process connects to a cluster; "" if the nodes of clusters use
// no TLS.
func Certificates(t testing.TB) string {
	t.Helper()
	if !secure() {
		return ""
	}
	dir, err := certs()
	if err != nil {
		t.Fatal(err)
	}
	return dir.Path()
}

// Secure returns a dialer for clients of a cluster. It adds TLS to dial if the nodes of clusters use TLS.
func Secure(dial client.DialFunc) client.DialFunc {
	if !secure() {
		return dial
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		dir, err := certs()
		if err != nil {
			return nil, err
		}
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		c, err := dial(ctx, address)
		if err != nil {
			return nil, err
		}
		t := tls.Client(c, dir.ClientConfig(host, creds.ProtocolClient))
		if err := t.HandshakeContext(ctx); err != nil {
			_ = c.Close()
			return nil, err
		}
		return t, nil
	}
}
