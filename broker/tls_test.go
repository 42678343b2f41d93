package broker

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
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/creds"
	"github.com/tidewire/tidewire/proto/wire"
)

// testCA makes certificates for tests, also bad ones.
type testCA struct {
	t    testing.TB
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newCA(t testing.TB) *testCA {
	t.Helper()
	ca := &testCA{t: t}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "test CA"}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	ca.key = newKey(t)
	der, err := x509.CreateCertificate(rand.Reader, template, template, &ca.key.PublicKey, ca.key)
	if err != nil {
		t.Fatal(err)
	}
	ca.cert, err = x509.ParseCertificate(der)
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

// issue writes a certificate for h to a directory, and returns the directory.
func (ca *testCA) issue(dir string, h creds.Holder, change ...func(*x509.Certificate)) string {
	ca.t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(time.Now().UnixNano()), Subject: pkix.Name{CommonName: h.Name}, URIs: []*url.URL{h.URI()},
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}}
	for _, f := range change {
		f(template)
	}
	key := newKey(ca.t)
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, &key.PublicKey, ca.key)
	if err != nil {
		ca.t.Fatal(err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.write(dir, creds.CAFile, "CERTIFICATE", ca.cert.Raw)
	ca.write(dir, h.Role.CertFile(), "CERTIFICATE", der)
	ca.write(dir, h.Role.KeyFile(), "PRIVATE KEY", private)
	return dir
}

func (ca *testCA) write(dir, name, kind string, der []byte) {
	ca.t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		ca.t.Fatal(err)
	}
}

// writeKey writes ca.key to a directory.
func (ca *testCA) writeKey(dir string) {
	ca.t.Helper()
	key, err := x509.MarshalPKCS8PrivateKey(ca.key)
	if err != nil {
		ca.t.Fatal(err)
	}
	ca.write(dir, creds.CAKeyFile, "PRIVATE KEY", key)
}

// node makes a node's directory, with the cluster's secret.
func (ca *testCA) node(name string, change ...func(*x509.Certificate)) string {
	dir := ca.issue(ca.t.TempDir(), creds.Holder{Role: creds.Node, Name: name}, change...)
	if err := os.WriteFile(filepath.Join(dir, creds.SecretFile), []byte(testSecret+"\n"), 0o600); err != nil {
		ca.t.Fatal(err)
	}
	return dir
}

func (ca *testCA) client(name string, change ...func(*x509.Certificate)) string {
	return ca.issue(ca.t.TempDir(), creds.Holder{Role: creds.Client, Name: name}, change...)
}

// startSecure runs a node with certificates.
func startSecure(t testing.TB, ca *testCA, change ...func(*Config)) *Node {
	t.Helper()
	certs := ca.node("n1")
	return startNode(t, t.TempDir(), append([]func(*Config){func(c *Config) { c.Certs = certs }}, change...)...)
}

// dialTLS connects with the certificates in a directory.
func dialTLS(t testing.TB, n *Node, role creds.Role, certs, protocol string) (*peer, error) {
	t.Helper()
	dir, err := creds.Open(certs, role)
	if err != nil {
		t.Fatal(err)
	}
	p := dial(t, n)
	c := tls.Client(p.conn, dir.ClientConfig("127.0.0.1", protocol))
	p.conn = c
	return p, c.Handshake()
}

// connectTLS dials and shakes hands, twice.
func connectTLS(t testing.TB, n *Node, certs string) *peer {
	t.Helper()
	p, err := dialTLS(t, n, creds.Client, certs, creds.ProtocolClient)
	if err != nil {
		t.Fatal(err)
	}
	p.send(hello().AppendTo([]byte(wire.Magic), 0))
	p.recv(wire.OpWelcome)
	return p
}

// TestTLSPublish publishes large and small records over TLS, and reads them again.
func TestTLSPublish(t *testing.T) {
	ca := newCA(t)
	n := startSecure(t, ca)
	p := connectTLS(t, n, ca.client("admin"))
	st := p.streamOf("a.b")
	corr, _ := p.open(st, wire.Open{})
	large := strings.Repeat("x", 900<<10)
	p.send(wire.AppendPublish(nil, corr, batch(t, 0, message{"a.b", "", large})))
	p.acks(corr, 0, 1)
	const small = 200
	var frames []byte
	for i := range small {
		frames = wire.AppendPublish(frames, corr, batch(t, uint64(i+1), message{"a.b", "", "small"}))
	}
	p.send(frames)
	p.acks(corr, 1, small+1)
	sub := p.subscribe(wire.Subscribe{Filter: "a.b", Credit: 16 << 20})
	got := p.receive(sub, small+1)
	if got[0].value != large || got[small].value != "small" || got[small].offset != small {
		t.Errorf("%d records, the first of %d bytes", len(got), len(got[0].value))
	}
}

// TestTLSCluster has three nodes form a cluster over TLS, and publishes on it.
func TestTLSCluster(t *testing.T) {
	t.Parallel()
	ca := newCA(t)
	nodes := []*Node{startSecure(t, ca)}
	for i := range 2 {
		certs := ca.node(fmt.Sprint("n", i+2))
		nodes = append(nodes, startNode(t, t.TempDir(), func(c *Config) { c.Certs, c.Join = certs, nodes[0].Addr().String() }))
	}
	for _, n := range nodes {
		eventually(t, "all nodes vote for the catalog", func() bool {
			_, voters := n.catalog.Group().Quorum()
			return int(voters) == len(nodes) && len(n.catalog.State().Nodes) == len(nodes)
		})
	}
	info, err := (&clusterView{nodes[0]}).Cluster(t.Context())
	if err != nil || len(info.Problems) != len(nodes) || !strings.Contains(info.Problems[2], "certificate of node 3 expires on") { // within the hour
		t.Errorf("problems %q, %v", info.Problems, err)
	}
	st, err := nodes[1].createStream(t.Context(), cluster.StreamSpec{Name: "orders"})
	if err != nil {
		t.Fatal(err)
	}
	leader := leaderOf(t, nodes, st)
	p := connectTLS(t, leader, ca.client("admin"))
	corr := p.next()
	p.send((&wire.Open{Stream: st.ID, MapVersion: st.MapVersion, Idempotent: true}).AppendTo(nil, corr))
	p.recv(wire.OpOpened)
	p.send(wire.AppendPublish(nil, corr, batch(t, 0, message{"orders.new", "", strings.Repeat("x", 900<<10)})))
	var a wire.Ack
	if err := a.Decode(p.recv(wire.OpAck).Body); err != nil || a.Quorum != 2 || a.Voters != 3 {
		t.Errorf("ack %+v, %v", a, err)
	}
}
