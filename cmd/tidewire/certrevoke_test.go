package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// TestCertRevoke is what an administrator does after a key was stolen, and what goes wrong.
func TestCertRevoke(t *testing.T) {
	c, dir := newCLI(t, nil), filepath.Join(t.TempDir(), "certs")
	c.env["TIDEWIRE_CERTS"] = dir
	for _, args := range []string{"init", "client billing", "node b"} {
		c.ok(strings.Fields("cert " + args)...)
	}
	start := func(certs, join string) string {
		n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, Certs: certs, Join: join})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { clitest.StopNode(t, n) })
		return n.Addr().String()
	}
	first := start(dir, "")
	c.env["TIDEWIRE_SERVER"] = first
	start(filepath.Join(dir, "nodes", "b"), first)

	var story strings.Builder
	key, moment := regexp.MustCompile(`[0-9a-f]{64}`), regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d`)
	step := func(args string) {
		r := c.run(strings.Fields(strings.ReplaceAll(args, "CERTS", dir))...)
		text := fmt.Sprintf("$ tidewire %s\n%s", args, scrub(strings.ReplaceAll(r.out+r.err, dir, "CERTS")))
		story.WriteString(moment.ReplaceAllString(key.ReplaceAllString(text, "KEY"), "TIME"))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("cert revoked")
	step("cert revoke")
	step("cert revoke nobody")
	step("cert revoke CERTS/ca.crt")
	step("cert revoke CERTS/client.key")
	step("cert revoke CERTS/client.crt --certs CERTS/clients/billing")
	step("cert revoke billing")
	step("cert renew billing")
	step("stream ls --certs CERTS/clients/billing")
	step("cert revoke CERTS/clients/billing/client.crt -o json")
	step("cert revoke b")
	step("cert revoke --node 2 --force")
	step("cluster remove 2 --dry-run")
	step("cert revoke admin")
	step("cert client admin")
	step("cert revoke admin")
	step("cert revoke CERTS/client.crt --certs CERTS/clients/admin")
	step("cert revoked")
	c.env["TIDEWIRE_CERTS"] = filepath.Join(dir, "clients", "admin")
	step("cert revoke " + strings.Repeat("F", 64))
	step("cert revoked")
	clitest.Golden(t, "certrevoke.txt", story.String())

	token := creds.NewToken(creds.Fingerprint{})
	if r := c.run("cert", "revoke", token.String()); r.code == 0 || strings.Contains(r.err, token.Secret) {
		t.Errorf("a token in place of a certificate: %s", r.err)
	}
}

// All disks are lost. A new cluster has the same CA, and gets the rules from a backup.
func TestBackupHasRevocations(t *testing.T) {
	c, dir, store := newCLI(t, nil), filepath.Join(t.TempDir(), "certs"), t.TempDir()
	c.env["TIDEWIRE_CERTS"] = dir
	c.ok("cert", "init")
	c.ok("cert", "client", "billing")
	newCluster := func() {
		n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, Certs: dir})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { clitest.StopNode(t, n) })
		c.env["TIDEWIRE_SERVER"] = n.Addr().String()
	}
	newCluster()
	c.ok("acl", "allow", "billing", "admin", ">")
	c.ok("cert", "revoke", "billing")
	c.ok("backup", "create", store)
	newCluster()
	c.ok("backup", "restore", store, "--access")
	if r := c.run("stream", "create", "x", "--certs", filepath.Join(dir, "clients", "billing")); r.code == 0 || !strings.Contains(r.err, "revoked") {
		t.Errorf("the revoked certificate: %+v", r)
	}
	if r := newCLI(t, clitest.StartNode(t, t.TempDir(), false)).run("backup", "restore", store, "--access"); r.code != 0 || !strings.Contains(r.err, "the revoked certificates are valid") {
		t.Errorf("a node without certificates: %+v", r)
	}
}
