package creds_test

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// authority is a CA and its directory, which also has the certificate of the client admin.
type authority struct {
	*ca.Authority
	t *testing.T
}

func newAuthority(t *testing.T) *authority {
	t.Helper()
	a, err := ca.Init(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return &authority{a, t}
}

// node makes the directory of the node a.
func (a *authority) node() string {
	a.t.Helper()
	dir := filepath.Join(a.t.TempDir(), "a")
	if err := a.WriteNode(dir, "a", nil); err != nil {
		a.t.Fatal(err)
	}
	return dir
}

// replace gives the holder of a directory a certificate and key that are valid for another time. A negative lifetime is over.
func (a *authority) replace(dir string, h creds.Holder, lifetime time.Duration) {
	a.t.Helper()
	cert, key, err := a.Issue(h, nil, lifetime)
	if err != nil {
		a.t.Fatal(err)
	}
	write(a.t, dir, h.Role.CertFile(), cert)
	write(a.t, dir, h.Role.KeyFile(), key)
}

// pair makes a certificate and sends the CA with it, as nodes do.
func (a *authority) pair(h creds.Holder, lifetime time.Duration) *tls.Certificate {
	a.t.Helper()
	cert, key, err := a.Issue(h, nil, lifetime)
	if err != nil {
		a.t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(append(cert, a.CA()...), key)
	if err != nil {
		a.t.Fatal(err)
	}
	return &pair
}

// sign makes a certificate for the key in a directory that the package ca would not make.
func (a *authority) sign(dir string, role creds.Role, c *x509.Certificate) {
	a.t.Helper()
	parse := func(dir, name string) crypto.Signer {
		block, _ := pem.Decode(read(a.t, dir, name))
		key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if err != nil {
			a.t.Fatal(err)
		}
		return key.(crypto.Signer)
	}
	c.SerialNumber = big.NewInt(1)
	der, err := x509.CreateCertificate(rand.Reader, c, a.Certificate(), parse(dir, role.KeyFile()).Public(), parse(a.Dir(), creds.CAKeyFile))
	if err != nil {
		a.t.Fatal(err)
	}
	write(a.t, dir, role.CertFile(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func read(t *testing.T, dir, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func write(t *testing.T, dir, name string, content []byte) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func remove(t *testing.T, dir string, names ...string) {
	t.Helper()
	for _, name := range names {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
}

func rename(t *testing.T, dir, from, to string) {
	t.Helper()
	if err := os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)); err != nil {
		t.Fatal(err)
	}
}

// What can be wrong with the directory of a node.
func TestBadDirectories(t *testing.T) {
	a, foreign := newAuthority(t), newAuthority(t)
	node := creds.Holder{Role: creds.Node, Name: "a"}
	for name, x := range map[string]struct {
		harm func(dir string)
		file string // that the error names
		want string
	}{
		"no CA":          {func(dir string) { remove(t, dir, "ca.crt") }, "ca.crt", "no such file"},
		"no certificate": {func(dir string) { remove(t, dir, "node.crt") }, "node.crt", "no such file"},
		"no key":         {func(dir string) { remove(t, dir, "node.key") }, "node.key", "no such file"},
		"empty CA":       {func(dir string) { write(t, dir, "ca.crt", nil) }, "ca.crt", "holds no certificate"},
		"a key as CA":    {func(dir string) { write(t, dir, "ca.crt", read(t, dir, "node.key")) }, "ca.crt", "holds no certificate"},
		"damaged CA": {func(dir string) {
			write(t, dir, "ca.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("x")}))
		}, "ca.crt", "x509"},
		"cut certificate":    {func(dir string) { write(t, dir, "node.crt", read(t, dir, "node.crt")[:100]) }, "node.crt", "with node.key"},
		"key of another":     {func(dir string) { write(t, dir, "node.key", read(t, a.Dir(), "client.key")) }, "node.crt", "with node.key"},
		"certificate as key": {func(dir string) { write(t, dir, "node.key", read(t, dir, "node.crt")) }, "node.crt", "with node.key"},
		"UTF-16":             {func(dir string) { write(t, dir, "node.crt", []byte("\xff\xfe-\x00")) }, "node.crt", "is in UTF-16"},
		"of a client": {func(dir string) {
			a.replace(dir, creds.Holder{Role: creds.Client, Name: "a"}, 0)
			rename(t, dir, "client.crt", "node.crt")
			rename(t, dir, "client.key", "node.key")
		}, "node.crt", "is the certificate of a client, not of a node"},
		"of another CA": {func(dir string) { foreign.replace(dir, node, 0) }, "node.crt", "ca.crt does not vouch for"},
		"expired":       {func(dir string) { a.replace(dir, node, -time.Minute) }, "node.crt", "expired on "},
		"expired, of another CA": {func(dir string) { foreign.replace(dir, node, -time.Minute) }, "node.crt",
			"expired on "},
		"not yet valid": {func(dir string) {
			a.sign(dir, creds.Node, &x509.Certificate{URIs: []*url.URL{node.URI()}, NotBefore: time.Now().Add(time.Hour), NotAfter: time.Now().Add(2 * time.Hour)})
		}, "node.crt", "valid only from "},
		"without a name": {func(dir string) {
			a.sign(dir, creds.Node, &x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)})
		}, "node.crt", "tidewire://node/NAME"},
		"no directory": {func(dir string) { rename(t, filepath.Dir(dir), "a", "b") }, "", "no such file"},
		"a file": {func(dir string) {
			rename(t, filepath.Dir(dir), "a", "b")
			write(t, filepath.Dir(dir), "a", nil)
		}, "", "is not a directory"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := a.node()
			if _, err := creds.Open(dir, creds.Node); err != nil {
				t.Fatal(err)
			}
			x.harm(dir)
			_, err := creds.Open(dir, creds.Node)
			bad, ok := errors.AsType[*creds.FileError](err)
			if !ok || bad.Path != filepath.Join(dir, x.file) || !strings.Contains(err.Error(), x.want) {
				t.Errorf("%v; want %s: … %s", err, x.file, x.want)
			}
		})
	}
}

// What clients may have in their directory.
func TestClientDirectories(t *testing.T) {
	a := newAuthority(t)
	admin := creds.Holder{Role: creds.Client, Name: ca.Admin}
	for name, x := range map[string]struct {
		change func(dir string)
		holder creds.Holder
		ca     bool
		want   string // of the error
	}{
		"all":                {func(string) {}, admin, true, ""},
		"only the CA":        {func(dir string) { remove(t, dir, "client.crt", "client.key") }, creds.Holder{}, true, ""},
		"without the CA":     {func(dir string) { remove(t, dir, "ca.crt") }, admin, false, ""},
		"nothing":            {func(dir string) { remove(t, dir, "ca.crt", "client.crt", "client.key") }, creds.Holder{}, false, "has neither ca.crt nor client.crt"},
		"a certificate only": {func(dir string) { remove(t, dir, "client.key") }, creds.Holder{}, false, "client.key: no such file"},
		"a Kubernetes secret": {func(dir string) {
			rename(t, dir, "client.crt", "tls.crt")
			rename(t, dir, "client.key", "tls.key")
		}, admin, true, ""},
		"of a company": {func(dir string) {
			a.sign(dir, creds.Client, &x509.Certificate{Subject: pkix.Name{CommonName: "billing"}, NotBefore: time.Now(), NotAfter: time.Now().Add(time.Hour)})
		}, creds.Holder{Role: creds.Client, Name: "billing"}, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(a.Dir())); err != nil {
				t.Fatal(err)
			}
			x.change(dir)
			d, err := creds.Open(dir, creds.Client)
			if x.want != "" {
				if err == nil || !strings.Contains(err.Error(), x.want) {
					t.Errorf("%v, want %s", err, x.want)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if d.Holder() != x.holder || (d.CA() != nil) != x.ca || (d.Leaf() != nil) != (x.holder != creds.Holder{}) || d.Path() != dir {
				t.Errorf("the holder is %v, the CA %v", d.Holder(), d.CA())
			}
		})
	}
}

// Editors, Windows and mail programs change text files.
func TestSavedByEditors(t *testing.T) {
	a := newAuthority(t)
	crlf := func(b []byte) []byte { return []byte(strings.ReplaceAll(string(b), "\n", "\r\n")) }
	for name, save := range map[string]func([]byte) []byte{
		"BOM":         func(b []byte) []byte { return append([]byte("\xef\xbb\xbf"), b...) },
		"CRLF":        crlf,
		"text around": func(b []byte) []byte { return append([]byte("subject=a\n\n"), append(b, "\n  \n"...)...) },
	} {
		dir := a.node()
		for _, f := range []string{"ca.crt", "node.crt", "node.key"} {
			write(t, dir, f, save(read(t, dir, f)))
		}
		if _, err := creds.Open(dir, creds.Node); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestRefreshReadsContents: a new certificate is found also when its files have the size and the time of the old ones. File systems measure
// time in ticks, and some tools give all files the same time.
func TestRefreshReadsContents(t *testing.T) {
	a := newAuthority(t)
	dir := a.node()
	level := func() {
		for _, name := range []string{"node.crt", "node.key"} {
			write(t, dir, name, fmt.Appendf(nil, "%-8192s", read(t, dir, name)))
			if err := os.Chtimes(filepath.Join(dir, name), time.Unix(1, 0), time.Unix(1, 0)); err != nil {
				t.Fatal(err)
			}
		}
	}
	level()
	d, err := creds.Open(dir, creds.Node)
	if err != nil {
		t.Fatal(err)
	}
	a.replace(dir, creds.Holder{Role: creds.Node, Name: "b"}, 0)
	level()
	if changed, err := d.Refresh(); !changed || err != nil || d.Holder().Name != "b" {
		t.Errorf("changed is %v, %v; the holder is %q, want b", changed, err, d.Holder().Name)
	}
}

func TestRefresh(t *testing.T) {
	a := newAuthority(t)
	dir := a.node()
	d, err := creds.Open(dir, creds.Node)
	if err != nil {
		t.Fatal(err)
	}
	refresh := func(want bool, words string) {
		t.Helper()
		changed, err := d.Refresh()
		if changed != want || (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
			t.Errorf("changed is %v, %v; want %v, %q", changed, err, want, words)
		}
	}
	refresh(false, "")
	old := d.Leaf()
	a.replace(dir, creds.Holder{Role: creds.Node, Name: "b"}, 0)
	refresh(true, "")
	refresh(false, "")
	if d.Leaf().Equal(old) || d.Holder().Name != "b" {
		t.Error("the old certificate is still in use")
	}
	cert := read(t, dir, "node.crt")
	write(t, dir, "node.crt", cert[:100]) // somebody is just copying it
	refresh(false, "node.crt")
	refresh(false, "node.crt") // until it is right
	if d.Leaf() == nil || d.Holder().Name != "b" {
		t.Error("a damaged file has replaced the certificate")
	}
	write(t, dir, "node.crt", append(cert, '\n'))
	refresh(true, "")
	rename(t, filepath.Dir(dir), "a", "gone")
	refresh(false, "no such file")
	if d.Leaf() == nil {
		t.Error("the certificate is lost with its directory")
	}
}
