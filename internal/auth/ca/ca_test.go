package ca

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

func newAuthority(t *testing.T) *Authority {
	t.Helper()
	a, err := Init(filepath.Join(t.TempDir(), "certs"))
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// files returns the names below dir with the modes of the files.
func files(t *testing.T, dir string) (out []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		info, err := e.Info()
		name, _ := filepath.Rel(dir, path)
		out = append(out, info.Mode().String()+" "+name)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestInit(t *testing.T) {
	a := newAuthority(t)
	want := []string{"-rw-r--r-- ca.crt", "-rw------- ca.key", "-rw-r--r-- client.crt", "-rw------- client.key", "-rw------- cluster.secret"}
	if got := files(t, a.Dir()); !slices.Equal(got, want) {
		t.Errorf("the directory has %q, want %q", got, want)
	}
	if len(strings.TrimSpace(string(a.Secret()))) < 16 {
		t.Errorf("the secret has only %d bytes", len(a.Secret()))
	}
	c := a.Certificate()
	if !c.IsCA || time.Until(c.NotAfter) < CALifetime-time.Hour || time.Since(c.NotBefore) < 4*time.Minute {
		t.Errorf("the CA is valid from %s to %s", c.NotBefore, c.NotAfter)
	}
	d, err := creds.Open(a.Dir(), creds.Client)
	if err != nil || d.Holder() != (creds.Holder{Role: creds.Client, Name: Admin}) {
		t.Errorf("the client is %v, %v", d.Holder(), err)
	}

	key, cert := read(t, filepath.Join(a.Dir(), "ca.key")), read(t, filepath.Join(a.Dir(), "ca.crt"))
	if _, err := Init(a.Dir()); !errors.Is(err, fs.ErrExist) {
		t.Errorf("a second Init: %v", err)
	}
	for _, name := range []string{"client.crt", "cluster.secret", "client.key"} { // as after an interruption
		if err := os.Remove(filepath.Join(a.Dir(), name)); err != nil {
			t.Fatal(err)
		}
		if _, err := Init(a.Dir()); err != nil && name != "client.key" {
			t.Errorf("Init without %s: %v", name, err)
		}
	}
	if key != read(t, filepath.Join(a.Dir(), "ca.key")) || cert != read(t, filepath.Join(a.Dir(), "ca.crt")) {
		t.Error("Init has replaced the CA")
	}
}

func TestNodeCertificate(t *testing.T) {
	a := newAuthority(t)
	dir := filepath.Join(t.TempDir(), "a")
	if err := a.WriteNode(dir, "a.example.org", []string{"10.0.0.7", "Other.Example.org.", "::1"}); err != nil {
		t.Fatal(err)
	}
	d, err := creds.Open(dir, creds.Node)
	if err != nil {
		t.Fatal(err)
	}
	c := d.Leaf()
	if h := d.Holder(); h.Role != creds.Node || h.Name != "a.example.org" {
		t.Errorf("the holder is %v", h)
	}
	for _, host := range []string{"a.example.org", "other.example.org", "10.0.0.7", "localhost", "127.0.0.1", "::1"} {
		if err := c.VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
	if len(c.IPAddresses) != 3 || c.VerifyHostname("b.example.org") == nil {
		t.Errorf("the certificate is for %v and %v", c.DNSNames, c.IPAddresses)
	}
	if !slices.Equal(c.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}) {
		t.Errorf("usages %v", c.ExtKeyUsage)
	}
	if left := time.Until(c.NotAfter); left > Lifetime || left < Lifetime-time.Minute {
		t.Errorf("the certificate is valid for %s", left)
	}
	want := []string{"-rw-r--r-- ca.crt", "-rw------- cluster.secret", "-rw-r--r-- node.crt", "-rw------- node.key"}
	if got := files(t, dir); !slices.Equal(got, want) {
		t.Errorf("the directory has %q, want %q", got, want)
	}
	before := read(t, filepath.Join(dir, "node.crt"))
	if err := a.WriteNode(dir, "b", nil); !errors.Is(err, fs.ErrExist) || before != read(t, filepath.Join(dir, "node.crt")) {
		t.Errorf("a second certificate in the directory: %v", err)
	}
}

// A node on another machine asks for its certificate, and stores what it gets.
func TestRequest(t *testing.T) {
	a := newAuthority(t)
	request, key, err := Request("b", []string{"b.example.org", "10.0.0.8"})
	if err != nil {
		t.Fatal(err)
	}
	r, err := ParseRequest(request)
	if err != nil || r.Name != "b" || !slices.Contains(r.Hosts, "b.example.org") || !slices.Contains(r.Hosts, "10.0.0.8") {
		t.Fatalf("%+v, %v", r, err)
	}
	b, err := a.Sign(r)
	if err != nil {
		t.Fatal(err)
	}
	b.Key = key
	dir := filepath.Join(t.TempDir(), "b")
	for range 2 { // the second time, the same files are there already
		if err := b.Write(dir, creds.Node); err != nil {
			t.Fatal(err)
		}
	}
	d, err := creds.Open(dir, creds.Node)
	if err != nil || d.Holder() != (creds.Holder{Role: creds.Node, Name: "b"}) || d.Leaf().VerifyHostname("10.0.0.8") != nil {
		t.Errorf("%v, %v", d.Holder(), err)
	}
	if got := read(t, filepath.Join(dir, "cluster.secret")); got != string(a.Secret()) {
		t.Errorf("the secret is %q", got)
	}
	other, _, err := a.Issue(d.Holder(), nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	b.Cert = other
	if err := b.Write(dir, creds.Node); !errors.Is(err, fs.ErrExist) {
		t.Errorf("another certificate over the old one: %v", err)
	}
}

func TestBadRequests(t *testing.T) {
	key, _, err := newKey()
	if err != nil {
		t.Fatal(err)
	}
	weak, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	with := func(key crypto.Signer, uris []string, dns ...string) []byte {
		r := x509.CertificateRequest{DNSNames: dns}
		for _, u := range uris {
			parsed, err := url.Parse(u)
			if err != nil {
				t.Fatal(err)
			}
			r.URIs = append(r.URIs, parsed)
		}
		der, err := x509.CreateCertificateRequest(rand.Reader, &r, key)
		if err != nil {
			t.Fatal(err)
		}
		return encode("CERTIFICATE REQUEST", der)
	}
	node := []string{"tidewire://node/b"}
	good := with(key, node, "b.example.org")
	if _, err := ParseRequest(good); err != nil {
		t.Fatal(err)
	}
	forged := slices.Clone(good)
	i := bytes.LastIndexByte(bytes.TrimSpace(forged[:len(forged)-36]), '\n') + 10 // in the signature
	forged[i] = 'A' + (forged[i]-'A'+1)%26
	for name, bad := range map[string][]byte{
		"empty":         nil,
		"not PEM":       []byte("x"),
		"cut":           good[:len(good)/2],
		"forged":        forged,
		"weak key":      with(weak, node),
		"client":        with(key, []string{"tidewire://client/admin"}),
		"two holders":   with(key, []string{"tidewire://node/b", "tidewire://node/c"}),
		"no holder":     with(key, nil, "b.example.org"),
		"other role":    with(key, []string{"tidewire://root/b"}),
		"bad name":      with(key, []string{"tidewire://node/a/b"}),
		"query":         with(key, []string{"tidewire://node/b?c"}),
		"all hosts":     with(key, node, "*"),
		"wildcard":      with(key, node, "*.example.org"),
		"bad host":      with(key, node, "a b"),
		"too many":      with(key, node, slices.Repeat([]string{"b.example.org"}, maxHosts+1)...),
		"a certificate": newAuthority(t).CA(),
	} {
		if r, err := ParseRequest(bad); err == nil {
			t.Errorf("%s: accepted as %+v", name, r)
		}
	}
	if own, _, err := Request("", nil); err != nil {
		t.Error(err)
	} else if r, err := ParseRequest(own); err != nil || r.Name == "" {
		t.Errorf("without a name: %+v, %v", r, err)
	}
	for _, name := range []string{"a/b", "../b", "a b", strings.Repeat("a", 65)} {
		if _, _, err := Request(name, nil); err == nil {
			t.Errorf("a request for the name %q", name)
		}
	}
}

func TestIssue(t *testing.T) {
	a := newAuthority(t)
	reader := creds.Holder{Role: creds.Client, Name: "reader"}
	issue := func(lifetime time.Duration) *x509.Certificate {
		cert, key, err := a.Issue(reader, nil, lifetime)
		if err != nil {
			t.Fatal(err)
		}
		pair, err := tls.X509KeyPair(cert, key)
		if err != nil {
			t.Fatal(err)
		}
		return pair.Leaf
	}
	c := issue(time.Hour)
	if h, err := creds.HolderOf(c); err != nil || h != reader || len(c.DNSNames)+len(c.IPAddresses) != 0 || c.Subject.CommonName != "reader" {
		t.Errorf("%v, %v: %v %v", h, err, c.DNSNames, c.Subject)
	}
	if !slices.Equal(c.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}) || time.Until(c.NotAfter) > time.Hour {
		t.Errorf("usages %v, until %s", c.ExtKeyUsage, c.NotAfter)
	}
	if issue(100 * Lifetime).NotAfter.After(a.Certificate().NotAfter) {
		t.Error("the certificate outlives its CA")
	}
	if _, _, err := a.Issue(reader, []string{"localhost"}, 0); err == nil {
		t.Error("a client with hosts")
	}
	if _, _, err := a.Issue(creds.Holder{Role: "root", Name: "a"}, nil, 0); err == nil {
		t.Error("a certificate for an unknown role")
	}
}

// Several nodes that start with the same directory use the same certificate.
func TestEnsureNodeAtOnce(t *testing.T) {
	a := newAuthority(t)
	var all sync.WaitGroup
	for range 16 {
		all.Go(func() {
			if err := EnsureNode(a.Dir(), []string{"127.0.0.1"}); err != nil {
				t.Error(err)
			}
			if _, err := creds.Open(a.Dir(), creds.Node); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	for _, f := range files(t, a.Dir()) {
		if strings.HasSuffix(f, ".tmp") {
			t.Errorf("%s is left over", f)
		}
	}
	path := filepath.Join(a.Dir(), "node.crt")
	before := read(t, path)
	if err := EnsureNode(a.Dir(), []string{"localhost"}); err != nil || before != read(t, path) {
		t.Errorf("the certificate was replaced without need, %v", err)
	}
	if err := EnsureNode(a.Dir(), []string{"new.example.org"}); err != nil {
		t.Fatal(err)
	}
	d, err := creds.Open(a.Dir(), creds.Node)
	if err != nil || d.Leaf().VerifyHostname("new.example.org") != nil || !slices.ContainsFunc(d.Leaf().IPAddresses, net.IPv6loopback.Equal) {
		t.Errorf("after a new host: %v", err)
	}
	empty := t.TempDir()
	if err := EnsureNode(empty, nil); err != nil || len(files(t, empty)) != 0 {
		t.Errorf("in a directory without ca.key: %v, %q", err, files(t, empty))
	}
}
