package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// TestWhichProof: the flags go before the context of --context, that before the environment, and that before the context in use, which
// counts only for its own addresses.
func TestWhichProof(t *testing.T) {
	_, dir := clitest.Authority(t)
	c := newCLI(t, nil)
	c.ok("context", "add", "open", "--server", "open.invalid")
	c.ok("context", "add", "prod", "--server", "a.invalid,b.invalid:7420", "--certs", dir, "--select")
	for _, x := range []struct{ args, certs, token, want string }{
		{"", "", "", "context prod"},
		{"--server b.invalid", "", "", "context prod"},
		{"--server A.invalid:7420", "", "", "context prod"},
		{"--server a.invalid,c.invalid", "", "", ""},
		{"--server c.invalid", "", "", ""},
		{"--server c.invalid --context prod", "", "", "context prod"},
		{"", "x", "", "TIDEWIRE_CERTS"},
		{"", "", "x", "TIDEWIRE_TOKEN"},
		{"--server c.invalid", "x", "x", "TIDEWIRE_CERTS and TIDEWIRE_TOKEN"},
		{"--context prod", "x", "x", "context prod"},
		{"--context open", "x", "", "TIDEWIRE_CERTS"},
		{"--context open", "", "", ""},
		{"--context prod --certs y", "x", "x", "--certs"},
		{"--token-file y", "x", "x", "--token-file"},
	} {
		a := &cli.App{Getenv: func(name string) string {
			return map[string]string{"XDG_CONFIG_HOME": c.env["XDG_CONFIG_HOME"], "TIDEWIRE_CERTS": x.certs, "TIDEWIRE_TOKEN": x.token}[name]
		}}
		verb := &cobra.Command{}
		cn := a.Connection(verb)
		if err := verb.ParseFlags(strings.Fields(x.args)); err != nil {
			t.Fatal(err)
		}
		if got := cn.ProofSource(cn.Address()); got.Origin != x.want && got.Given() || got.Given() != (x.want != "") {
			t.Errorf("%+v: got %+v", x, got)
		}
	}
}

// TestTokenNeedsJoin: a node with a token and without --join would begin a new cluster.
func TestTokenNeedsJoin(t *testing.T) {
	data := filepath.Join(t.TempDir(), "data")
	newCLI(t, nil).fails(problem.ExitUsage, []string{"server", "--data", data, "--token", "join.token"}, "a token needs --join")
	if _, err := os.Stat(data); err == nil {
		t.Error("the node has begun")
	}
}

// TestMistypedTokenIsNotRepeated gives a token with a mistake in the place of a file.
func TestMistypedTokenIsNotRepeated(t *testing.T) {
	token := creds.NewToken(creds.Fingerprint{1})
	for _, command := range []string{"stream ls --token-file", "context add x --server a --token-file"} {
		r := newCLI(t, nil).run(append(strings.Fields(command), token.String()[1:])...)
		if r.code != problem.ExitUsage || !strings.Contains(r.err, "this is the token itself") || strings.Contains(r.out+r.err, token.Secret) {
			t.Errorf("%s: %+v", command, r)
		}
	}
}

// TestContextProof: a context keeps absolute paths, and refuses what cannot be used.
func TestContextProof(t *testing.T) {
	a, dir := clitest.Authority(t)
	t.Chdir(filepath.Dir(dir))
	token := creds.NewToken(creds.FingerprintOf(a.Certificate()))
	clitest.WriteFile(t, "token", token.String()+"\n")
	c := newCLI(t, nil)
	c.fails(problem.ExitUsage, strings.Fields("context add x --server a --certs missing"), "TW-5015", "missing: no such file or directory")
	c.fails(problem.ExitUsage, strings.Fields("context add x --server a --token-file certs/ca.crt"), "TW-5015", "this is not a token", "a JWT from your issuer")
	c.ok("context", "create", "x", "--server", "a", "--certs", "certs")
	c.ok("context", "edit", "x", "--token-file", "token")
	if got := c.ok("context", "show"); !strings.Contains(got, "certificates  "+dir+"\n") || !strings.Contains(got, filepath.Join(filepath.Dir(dir), "token")+"\n") {
		t.Errorf("got\n%s", got)
	}
	file, err := os.ReadFile(filepath.Join(c.env["XDG_CONFIG_HOME"], "tidewire", "contexts.json"))
	if err != nil || strings.Contains(string(file), token.Secret) {
		t.Errorf("%v\n%s", err, file)
	}
	c.fails(problem.ExitUsage, strings.Fields("context edit x --certs ~/certs"), "only a shell replaces")
}

// TestSecureCommands: every command that talks to a node works with a certificate and with a token, and says without them that the node
// wants TLS. With them, it says when a node has none.
func TestSecureCommands(t *testing.T) {
	_, certs := clitest.Authority(t)
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, Certs: certs})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { clitest.StopNode(t, n) })
	plain := clitest.StartNode(t, t.TempDir(), true)
	certificate, token, nothing := newCLI(t, n), newCLI(t, n), newCLI(t, n)
	certificate.env["TIDEWIRE_CERTS"] = certs
	token.env["TIDEWIRE_TOKEN"] = strings.TrimSpace(certificate.ok("token", "create", ca.Admin))
	for _, c := range []*shell{certificate, token} {
		for _, args := range []string{"pub orders.new hello", "sub orders.new --count 1", "sub orders.> --last 1 --no-follow", "stream ls", "stream show orders",
			"stream edit orders --max-records 10 --yes", "stream create s", "stream rm s --yes", "stream ls --deleted", "stream undelete s",
			"stream rm s --yes", "stream purge s --yes", "node show", "cluster status", "health", "acl ls", "token ls",
			"bench pub --records 10", "bench sub", "bench rtt --duration 10ms --warmup 0"} {
			c.ok(strings.Fields(args)...)
			c.fails(problem.ExitError, append(strings.Fields(args), "--server", plain.Addr().String()), "TW-5013")
			nothing.fails(problem.ExitError, strings.Fields(args), "TW-5005", "wants TLS")
		}
	}

	certificate.ok("acl", "allow", "shop", "read", "orders.>")
	shop := newCLI(t, n)
	shop.env["TIDEWIRE_TOKEN"] = strings.TrimSpace(certificate.ok("token", "create", "shop"))
	certificate.ok("pub", "orders.new", "hello")
	if got := shop.ok("sub", "orders.>", "--count", "1"); got != "hello\n" {
		t.Errorf("shop reads %q", got)
	}
	shop.fails(problem.ExitError, []string{"pub", "orders.new", "hello"}, "TW-1007", "shop may not publish")
	if r := shop.run("sub", "orders.>", "--no-follow"); r.code != 0 && !strings.Contains(r.err, "leave out --last and --no-follow") {
		t.Errorf("%+v", r)
	}

	certificate.ok("acl", "allow", "shop", "publish", "orders.>")
	certificate.ok("quota", "set", "shop", "--publish-bytes", "1")
	shop.ok("pub", "orders.new", strings.Repeat("the rate pays for this in half an hour", 50))
	shop.fails(problem.ExitError, []string{"pub", "orders.new", "hello", "--timeout", "2s"}, "shop has reached its quota publish_bytes of 1 B/s")
}
