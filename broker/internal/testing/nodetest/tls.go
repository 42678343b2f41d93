package nodetest

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// StartSecureCluster runs several nodes with certificates.
func StartSecureCluster(t *testing.T, ca *TestCA, count int, change ...func(*env.Config)) (nodes []*node.Node) {
	t.Helper()
	for i := range count {
		certs := ca.Node(fmt.Sprint("n", i+1))
		nodes = append(nodes, StartNode(t, t.TempDir(), append([]func(*env.Config){func(c *env.Config) {
			c.Certs = certs
			if i > 0 {
				c.Join = nodes[0].Addr().String()
			}
		}}, change...)...))
	}
	for _, n := range nodes {
		Eventually(t, "all nodes vote for the catalog", func() bool {
			_, voters := n.Catalog.Group().Quorum()
			return int(voters) == count && len(n.Catalog.State().Nodes) == count
		})
	}
	return nodes
}

// TestCA makes certificates for tests, also bad ones.
type TestCA struct {
	t    testing.TB
	Cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewCA makes a self-signed CA.
func NewCA(t testing.TB) *TestCA { return newCA(t, "test CA", nil) }

// Intermediate makes a CA whose certificate ca signs.
func (ca *TestCA) Intermediate() *TestCA { return newCA(ca.t, "intermediate CA", ca) }

// PEM returns the certificate of the CA as ca.crt has it.
func (ca *TestCA) PEM() []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: ca.Cert.Raw})
}

// newCA makes a CA. Without an issuer it signs its own certificate.
func newCA(t testing.TB, name string, issuer *TestCA) *TestCA {
	t.Helper()
	ca := &TestCA{t: t, key: newKey(t)}
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: name},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
	if issuer == nil {
		issuer = &TestCA{Cert: template, key: ca.key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Cert, &ca.key.PublicKey, issuer.key)
	if err != nil {
		t.Fatal(err)
	}
	ca.Cert, err = x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return ca
}

func newKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// Issue writes a certificate for h to a directory, and returns the directory.
func (ca *TestCA) Issue(dir string, h creds.Holder, change ...func(*x509.Certificate)) string {
	ca.t.Helper()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()),
		Subject:      pkix.Name{CommonName: h.Name},
		URIs:         []*url.URL{h.URI()},
		NotBefore:    time.Now().Add(-time.Minute),
		NotAfter:     time.Now().Add(time.Hour),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, f := range change {
		f(template)
	}
	key := newKey(ca.t)
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Cert, &key.PublicKey, ca.key)
	if err != nil {
		ca.t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.Write(dir, creds.CAFile, "CERTIFICATE", ca.Cert.Raw)
	ca.Write(dir, h.Role.CertFile(), "CERTIFICATE", der)
	ca.Write(dir, h.Role.KeyFile(), "PRIVATE KEY", private)
	return dir
}

// Write writes a PEM file with one block of this kind.
func (ca *TestCA) Write(dir, name, kind string, der []byte) {
	ca.t.Helper()
	text := pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
	if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
		ca.t.Fatal(err)
	}
}

// WriteKey writes ca.key to a directory.
func (ca *TestCA) WriteKey(dir string) {
	ca.t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(ca.key)
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.Write(dir, creds.CAKeyFile, "PRIVATE KEY", key)
}

// Node makes a node's directory, with the cluster's secret.
func (ca *TestCA) Node(name string, change ...func(*x509.Certificate)) string {
	dir := ca.Issue(ca.t.TempDir(), creds.Holder{Role: creds.Node, Name: name}, change...)
	if err := os.WriteFile(filepath.Join(dir, creds.SecretFile), []byte(testSecret+"\n"), 0o600); err != nil {
		ca.t.Fatal(err)
	}
	return dir
}

// Client makes a client's directory of certificates, and returns its path.
func (ca *TestCA) Client(name string, change ...func(*x509.Certificate)) string {
	return ca.Issue(ca.t.TempDir(), creds.Holder{Role: creds.Client, Name: name}, change...)
}

// StartSecure runs a node with certificates.
func StartSecure(t testing.TB, ca *TestCA, change ...func(*env.Config)) *node.Node {
	t.Helper()
	certs := ca.Node("n1")
	return StartNode(t, t.TempDir(), append([]func(*env.Config){func(c *env.Config) { c.Certs = certs }}, change...)...)
}

// DialTLS connects with the certificates in a directory.
func DialTLS(t testing.TB, n *node.Node, role creds.Role, certs, protocol string) (*WireClient, error) {
	t.Helper()
	dir, err := creds.Open(certs, role)
	if err != nil {
		t.Fatal(err)
	}
	p := Dial(t, n)
	c := tls.Client(p.Conn, dir.ClientConfig("127.0.0.1", protocol))
	p.Conn = c
	return p, c.Handshake()
}

// ConnectTLS connects as a client, and completes the handshakes of both TLS and the native protocol.
func ConnectTLS(t testing.TB, n *node.Node, certs string) *WireClient {
	t.Helper()
	p, err := DialTLS(t, n, creds.Client, certs, creds.ProtocolClient)
	if err != nil {
		t.Fatal(err)
	}
	p.Send(Hello().AppendTo([]byte(wire.Magic), 0))
	p.Recv(wire.OpWelcome)
	return p
}
