//go:build !sim

package access_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestRestartWhileTheIssuerIsDown(t *testing.T) {
	t.Parallel()
	is, dir, certs := issuertest.Start(t), t.TempDir(), NewCA(t).Node("n1")
	start := func() *node.Node { return StartNode(t, dir, Trusts(is), func(c *env.Config) { c.Certs = certs }) }
	signIn := func(n *node.Node) error {
		return n.Guard.Bearer(t.Context(), new(auth.Identity), "Bearer "+is.Sign(nil))
	}
	n := start()
	if err := signIn(n); err != nil {
		t.Fatal(err)
	}
	StopNode(t, n)
	is.Down.Store(true)
	if n = start(); signIn(n) != nil {
		t.Fatal("the node has not kept the keys")
	}
	StopNode(t, n)

	stored, err := os.ReadFile(filepath.Join(dir, "keys.corp"))
	stored[len(stored)/2] ^= 1
	if err = errors.Join(err, os.WriteFile(filepath.Join(dir, "keys.corp"), stored, 0o600)); err != nil {
		t.Fatal(err)
	}
	n = start()
	if we, _ := errors.AsType[*wire.Error](signIn(n)); we == nil || !we.Retriable() || we.Detail != wire.DetailIssuerDown {
		t.Errorf("with corrupt keys: %v", we)
	}
	Eventually(t, "why names the issuer", func() bool {
		return slices.ContainsFunc(Examined(t, n).Why(diagnose.Target{}).Findings, func(f diagnose.Finding) bool {
			return f.Kind == "issuer-unreachable" && f.Level == diagnose.LevelProblem
		})
	})
}

func TestJoinWhileTheIssuerIsDown(t *testing.T) {
	t.Parallel()
	is, ca := issuertest.Start(t), NewCA(t)
	signsIn := func(n *node.Node) bool {
		return n.Guard.Bearer(t.Context(), new(auth.Identity), "Bearer "+is.Sign(nil)) == nil
	}
	first := StartSecureCluster(t, ca, 1, Trusts(is))[0]
	Eventually(t, "the first node has the keys", func() bool { return signsIn(first) })
	is.Down.Store(true)
	second := StartNode(t, t.TempDir(), Trusts(is), func(c *env.Config) { c.Certs, c.Join = ca.Node("n2"), first.Addr().String() })
	Eventually(t, "the new node has them too", func() bool { return signsIn(second) })
}

func TestMissingFileOfAnIssuer(t *testing.T) {
	t.Parallel()
	_, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Certs: NewCA(t).Node("n1"),
		Issuers: []broker.Issuer{{Prefix: "corp", URL: "https://issuer.invalid", Audiences: []string{"a"}, Keys: "absent.json"}}})
	if err == nil || broker.ErrorID(err) != explain.Issuers || !strings.Contains(err.Error(), "absent.json") {
		t.Errorf("got %v", err)
	}
}
