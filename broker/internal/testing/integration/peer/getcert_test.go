package peer_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
)

// newAuthority makes the directory of a new CA, as `tidewire cert init` does.
func newAuthority(t testing.TB) *ca.Authority {
	t.Helper()
	a, err := ca.Init(filepath.Join(t.TempDir(), "certs"))
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// joinToken makes a token with which nodes join the cluster of n.
func joinToken(t testing.TB, n *node.Node, change ...func(*catalog.Token)) creds.Token {
	t.Helper()
	token := creds.NewToken(creds.FingerprintOf(n.Certs.CA()))
	hash := token.Hash()
	entry := catalog.Token{ID: token.ID, Node: true, Hash: hash[:]}
	for _, f := range change {
		f(&entry)
	}
	if _, err := n.Catalog.AddToken(t.Context(), entry, time.Hour); err != nil {
		t.Fatal(err)
	}
	return token
}

// TestJoinWithToken has nodes join that have nothing but a token. The first node makes its own certificate from ca.key.
func TestJoinWithToken(t *testing.T) {
	t.Parallel()
	authority := newAuthority(t)
	first := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs = authority.Dir() })
	token := joinToken(t, first).String()
	second := StartNode(t, t.TempDir(), func(c *env.Config) { c.Join, c.Token = first.Addr().String(), token })
	file := filepath.Join(t.TempDir(), "join.token")
	if err := os.WriteFile(file, []byte(token+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	third := StartNode(t, t.TempDir(), func(c *env.Config) { c.Join, c.Token = second.Addr().String(), file }) // second has no ca.key
	for _, n := range []*node.Node{first, second, third} {
		Eventually(t, "all nodes know each other", func() bool { return len(n.Catalog.State().Nodes) == 3 })
	}
	ConnectTLS(t, third, authority.Dir())
	certs := filepath.Join(third.Disk.Data.Dir, env.CertsDir)
	if info, err := os.Stat(filepath.Join(certs, creds.Node.KeyFile())); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key: %v, %v", info.Mode(), err)
	}

	// The certificate expires soon: the node gets a new one for the same key.
	cert, key, err := authority.Issue(creds.Holder{Role: creds.Node, Name: "n3"}, nil, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{creds.Node.CertFile(): cert, creds.Node.KeyFile(): key} {
		if err := os.WriteFile(filepath.Join(certs, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	third.Guard.RefreshCerts()
	if err := third.Peers.RenewCert(t.Context()); err != nil {
		t.Error(err)
	}
	if leaf := third.Certs.Leaf(); time.Until(leaf.NotAfter) < time.Hour || third.Certs.Holder().Name != "n3" {
		t.Errorf("the certificate of %s still expires on %s", third.Certs.Holder().Name, leaf.NotAfter)
	}

	StopNode(t, third)
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	StartNode(t, third.Disk.Data.Dir, func(c *env.Config) { c.Join, c.Token = second.Addr().String(), file }) // needs no token again
}

// TestJoinWithBadToken has nodes fail to join. The error says why, and does not repeat the secret.
func TestJoinWithBadToken(t *testing.T) {
	t.Parallel()
	authority := newAuthority(t)
	first := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs = authority.Dir() })
	good := joinToken(t, first)
	mistyped, foreign := good, good
	mistyped.Secret = strings.Repeat("A", len(good.Secret))
	foreign.CA[0]++
	client := joinToken(t, first, func(t *catalog.Token) { t.Node, t.Name = false, "ann" })
	unreadable := filepath.Join(t.TempDir(), "none")
	for name, tc := range map[string]struct{ token, why string }{
		"mistyped":              {mistyped.String(), "not valid here"},
		"of another cluster":    {foreign.String(), "another CA"},
		"of a client":           {client.String(), "for a client"},
		"cut":                   {good.String()[:40], "not a token"},
		"without its beginning": {good.String()[1:], "neither a token"},
		"after a word":          {"token=" + good.String(), "neither a token"},
		"a file that is absent": {unreadable, unreadable},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), Patience)
		n, err := TryStart(ctx, env.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Join: first.Addr().String(), Token: tc.token})
		cancel()
		if n != nil {
			StopNode(t, n)
		}
		if env.ErrorID(err) != explain.Certificates || !strings.Contains(err.Error(), tc.why) {
			t.Errorf("%s: %s: %v, want %q", name, env.ErrorID(err), err, tc.why)
		}
		if err != nil && (strings.Contains(err.Error(), good.Secret) || strings.Contains(err.Error(), client.Secret)) {
			t.Errorf("%s: the error has the secret", name)
		}
	}
}

// TestNodeMakesItsCertificate checks for which hosts the certificate is that a node makes itself.
func TestNodeMakesItsCertificate(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs, c.Advertise = newAuthority(t).Dir(), "node1.example.org:7420" })
	for _, host := range []string{"node1.example.org", "127.0.0.1", "localhost"} {
		if err := n.Certs.Leaf().VerifyHostname(host); err != nil {
			t.Error(err)
		}
	}
}

// TestTokenReplacesExpiredCertificate starts a node whose certificate expired while it was off.
func TestTokenReplacesExpiredCertificate(t *testing.T) {
	t.Parallel()
	authority := newAuthority(t)
	first := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs = authority.Dir() })
	join := func(c *env.Config) { c.Join, c.Token = first.Addr().String(), joinToken(t, first).String() }
	second := StartNode(t, t.TempDir(), join)
	StopNode(t, second)
	certs := second.Config().OwnCerts()
	cert, key, err := authority.Issue(creds.Holder{Role: creds.Node, Name: "n2"}, nil, -time.Second)
	if err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string][]byte{creds.Node.CertFile(): cert, creds.Node.KeyFile(): key} {
		if err := os.WriteFile(filepath.Join(certs, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, err = TryStart(t.Context(), env.Config{Address: "127.0.0.1:0", DataDir: second.Disk.Data.Dir, Join: first.Addr().String()})
	if env.ErrorID(err) != explain.Certificates || !strings.Contains(err.Error(), "expired on") {
		t.Errorf("without a token: %v", err)
	}
	second = StartNode(t, second.Disk.Data.Dir, join)
	if left := time.Until(second.Certs.Leaf().NotAfter); left < time.Hour || second.Identity.Node != 2 {
		t.Errorf("node %d has a certificate for %s", second.Identity.Node, left)
	}
}

// TestCertificateFollowsNode starts a node that joined with a token at a new address.
func TestCertificateFollowsNode(t *testing.T) {
	t.Parallel()
	authority := newAuthority(t)
	first := StartNode(t, t.TempDir(), func(c *env.Config) { c.Certs = authority.Dir() })
	join := func(c *env.Config) { c.Join, c.Token = first.Addr().String(), joinToken(t, first).String() }
	second := StartNode(t, t.TempDir(), join)
	StopNode(t, second)
	second = StartNode(t, second.Disk.Data.Dir, join, func(c *env.Config) { c.AdminAddress, c.Address = "127.0.0.1:0", "127.0.0.2:0" })
	Eventually(t, "the certificate is for the new address", func() bool { return second.Certs.Leaf().VerifyHostname("127.0.0.2") == nil })
	if err := second.Certs.Leaf().VerifyHostname("127.0.0.1"); err != nil {
		t.Error(err)
	}
}
