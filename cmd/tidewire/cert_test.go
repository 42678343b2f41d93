//go:build !race

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/auth/ca"
	"github.com/tidewire/tidewire/internal/auth/creds"
)

// TestCert is what an administrator does with certificates, and what goes wrong.
func TestCert(t *testing.T) {
	c := newCLI(t, nil)
	dir := filepath.Join(t.TempDir(), "certs")
	c.env["TIDEWIRE_CERTS"] = dir
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		text := regexp.MustCompile(`Tidewire CA [A-Z2-7]{8}`).ReplaceAllString(scrub(strings.ReplaceAll(r.out+r.err, dir, "CERTS")), "Tidewire CA")
		fmt.Fprintf(&story, "$ tidewire %s\n%s", args, text)
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("cert ls")
	step("cert node b")
	step("cert init")
	step("cert init")
	step("cert node b --host b.example.org --host 10.0.0.2")
	step("cert node b")
	step("cert node c --host c.example.org:7420")
	step("cert node c --host 0.0.0.0")
	step("cert node a/b")
	step("cert client ../admin")
	step("cert client billing")
	step("cert ls")
	step("cert ls -o wide")
	step("cert renew")
	step("cert renew b --host new.example.org")
	step("cert renew nodes/b/node.crt billing")
	step("cert renew billing --host a")
	step("cert renew --host a")
	step("cert renew b --all")
	step("cert renew nobody")
	step("cert renew ca.crt")

	a, err := ca.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	for name, lifetime := range map[string]time.Duration{"late": -time.Minute, "soon": 20*24*time.Hour + time.Minute} {
		h := creds.Holder{Role: creds.Client, Name: name}
		cert, _, err := a.Issue(h, nil, lifetime)
		at := ca.HolderDir(dir, h)
		if err = errors.Join(err, os.MkdirAll(at, 0o700), os.WriteFile(filepath.Join(at, "client.crt"), cert, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, "clients", "billing", "client.crt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	step("cert ls")
	step("cert renew")
	step("cert ls")
	if err := os.Remove(filepath.Join(dir, "ca.key")); err != nil {
		t.Fatal(err)
	}
	step("cert renew b")
	step("cert client x")
	step("cert init")
	clitest.Golden(t, "cert.txt", story.String())

	var list []certJSON
	if err := json.Unmarshal([]byte(c.ok("cert", "ls", "-o", "json")), &list); err != nil || len(list) != 6 {
		t.Fatalf("%+v, %v", list, err)
	}
	for _, j := range list {
		if unusable := j.Name == ""; unusable != (j.Status == "unusable") || unusable != (j.Reason != "") || unusable != (j.NotAfter == nil) {
			t.Errorf("%+v", j)
		}
	}
	if got := c.ok("__complete", "cert", "renew", ""); got != "admin\nb\nlate\nsoon\n:4\n" {
		t.Errorf("names complete to %q", got)
	}
	if got := c.ok("__complete", "cert", "ls", "--certs", ""); got != ":16\n" { // only directories
		t.Errorf("--certs completes to %q", got)
	}
}

// A CA of another make is used as it is.
func TestCertOfCompany(t *testing.T) {
	c := newCLI(t, nil)
	theirs, ours := t.TempDir(), t.TempDir()
	c.ok("cert", "init", "--certs", theirs)
	for _, name := range []string{"ca.crt", "ca.key"} {
		if err := os.Rename(filepath.Join(theirs, name), filepath.Join(ours, name)); err != nil {
			t.Fatal(err)
		}
	}
	if out := c.ok("cert", "init", "--certs", ours); !strings.Contains(out, "has the CA that was there, and the certificate of the client admin") {
		t.Errorf("init says %q", out)
	}
	if _, err := creds.Open(ours, creds.Client); err != nil {
		t.Error(err)
	}
}
