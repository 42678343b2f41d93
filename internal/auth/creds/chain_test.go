package creds_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/auth/creds"
)

// issued is a certificate of a company's CA, with its key.
type issued struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// issue makes the certificate of a node if name is "node", and otherwise that of a CA. Without an issuer, the CA is a root.
func issue(t *testing.T, name string, issuer *issued, usage ...x509.ExtKeyUsage) *issued {
	t.Helper()
	c := &x509.Certificate{Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		BasicConstraintsValid: true, IsCA: name != "node", ExtKeyUsage: usage}
	if !c.IsCA {
		c.URIs = []*url.URL{creds.Holder{Role: creds.Node, Name: "a"}.URI()}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	if issuer == nil {
		issuer = &issued{c, key}
	}
	der, err := x509.CreateCertificate(rand.Reader, c, issuer.cert, key.Public(), issuer.key)
	if err == nil {
		c, err = x509.ParseCertificate(der)
	}
	if err != nil {
		t.Fatal(err)
	}
	return &issued{c, key}
}

type chain []*issued

func (all chain) pem() (b []byte) {
	for _, c := range all {
		b = append(b, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.cert.Raw})...)
	}
	return b
}

// secretOf makes a directory as a Kubernetes secret has it. The key is that of the node in own.
func secretOf(t *testing.T, cas, own chain) string {
	t.Helper()
	dir := t.TempDir()
	write(t, dir, "ca.crt", cas.pem())
	write(t, dir, "tls.crt", own.pem())
	for _, c := range own {
		if !c.cert.IsCA {
			der, err := x509.MarshalPKCS8PrivateKey(c.key)
			if err != nil {
				t.Fatal(err)
			}
			write(t, dir, "tls.key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
		}
	}
	return dir
}

// One node makes a token, and the holder connects to a node with other files.
func TestTokensWithCompanyCAs(t *testing.T) {
	root, next, foreign := issue(t, "root", nil), issue(t, "next", nil), issue(t, "foreign", nil)
	middle, sibling := issue(t, "middle", root), issue(t, "sibling", root)
	node, ofSibling, ofNext := issue(t, "node", middle), issue(t, "node", sibling), issue(t, "node", next)
	usual, onlyNext := secretOf(t, chain{root}, chain{node, middle}), secretOf(t, chain{next}, chain{ofNext})
	onlyMiddle, middleInCA := secretOf(t, chain{middle}, chain{node}), secretOf(t, chain{middle, root}, chain{node})
	both, nextFirst := secretOf(t, chain{root, next}, chain{node, middle}), secretOf(t, chain{next, middle, root}, chain{node})
	for name, x := range map[string]struct {
		maker, server string
		want          error
	}{
		"an intermediate CA":            {usual, usual, nil},
		"the root in the chain":         {usual, secretOf(t, chain{root}, chain{node, middle, root}), nil},
		"only the intermediate trusted": {onlyMiddle, onlyMiddle, nil},
		"the intermediate in ca.crt":    {usual, middleInCA, nil},
		"another intermediate":          {middleInCA, secretOf(t, chain{root}, chain{ofSibling, sibling}), nil},
		"two CAs":                       {both, usual, nil},
		"two CAs, the new one first":    {nextFirst, usual, nil},
		"after the change of the CA":    {both, onlyNext, nil},
		"after it, the new one first":   {nextFirst, onlyNext, nil},
		"a CA that only the node names": {usual, secretOf(t, chain{root, next}, chain{ofNext}), creds.ErrOtherCA},
		"a third CA":                    {both, secretOf(t, chain{foreign}, chain{issue(t, "node", foreign)}), creds.ErrOtherCA},
	} {
		maker := open(t, x.maker, creds.Node)
		token, err := creds.ParseToken(maker.NewToken().String())
		if err != nil {
			t.Fatal(err)
		}
		_, err, _ = handshake(t, token.ClientConfig("a", creds.ProtocolClient), open(t, x.server, creds.Node).ServerConfig(creds.ProtocolClient))
		if !errors.Is(err, x.want) {
			t.Errorf("%s: %v, want %v", name, err, x.want)
		}
		if _, err, _ = handshake(t, (creds.Token{CA: token.CA}).ClientConfig("a", creds.ProtocolClient), maker.ServerConfig(creds.ProtocolClient)); err != nil {
			t.Errorf("%s: a client that knows only the first CA of the token: %v", name, err)
		}
	}
}

func TestMistakesInCompanyCertificates(t *testing.T) {
	root := issue(t, "root", nil)
	middle, forServers := issue(t, "middle", root), issue(t, "servers", root, x509.ExtKeyUsageServerAuth)
	withKey := func(block *pem.Block) string {
		dir := secretOf(t, chain{root}, chain{issue(t, "node", root)})
		write(t, dir, "tls.key", pem.EncodeToMemory(block))
		return dir
	}
	for name, x := range map[string]struct{ dir, want string }{
		"PKCS #8 with a password": {withKey(&pem.Block{Type: "ENCRYPTED PRIVATE KEY", Bytes: []byte("x")}), "tls.key: has a password"},
		"PEM with a password": {withKey(&pem.Block{Type: "EC PRIVATE KEY", Headers: map[string]string{"DEK-Info": "AES-256-CBC,00"}, Bytes: []byte("x")}),
			"tls.key: has a password"},
		"the CA first":     {secretOf(t, chain{root}, chain{middle, issue(t, "node", middle)}), "tls.crt: has its chain in the wrong order"},
		"only for servers": {secretOf(t, chain{root}, chain{issue(t, "node", root, x509.ExtKeyUsageServerAuth)}), "key usage clientAuth"},
		"only for clients": {secretOf(t, chain{root}, chain{issue(t, "node", root, x509.ExtKeyUsageClientAuth)}), "key usage serverAuth"},
		"a CA for servers": {secretOf(t, chain{root}, chain{issue(t, "node", forServers), forServers}), "key usage clientAuth"},
	} {
		if _, err := creds.Open(x.dir, creds.Node); err == nil || !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %v, want %q", name, err, x.want)
		}
	}
}
