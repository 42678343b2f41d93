package main

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/testing/issuertest"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// replaceToken puts a token of ann into a file. A negative lifetime gives one that has expired.
func (c *company) replaceToken(file string, lifetime time.Duration) {
	expires := time.Now().Add(lifetime)
	clitest.WriteFile(c.t, file+".new", c.issuer.Sign(issuertest.Claims{"iat": time.Now().Add(-time.Hour).Unix(), "exp": expires.Unix()}))
	if err := os.Rename(file+".new", file); err != nil {
		c.t.Fatal(err)
	}
}

// watchedApp returns an App with the environment of the shell, whose standard error a test can read while it runs.
func (c *shell) watchedApp(told *clitest.Buffer) *cli.App {
	return &cli.App{In: strings.NewReader(""), Out: told, Err: told, Getenv: func(k string) string { return c.env[k] }, Environ: c.environ}
}

func TestMirrorOutlastsALateToken(t *testing.T) {
	t.Parallel()
	c := startCompany(t)
	c.admin.each("acl allow corp:ann admin >", "stream create orders", "pub orders.new before")
	target, file := newCLI(t, clitest.StartNode(t, t.TempDir(), true)), filepath.Join(t.TempDir(), "token")
	c.replaceToken(file, time.Hour)
	var told clitest.Buffer
	ended := make(chan int, 1)
	go func() {
		ended <- run(target.watchedApp(&told), []string{"mirror", "orders", "--from", c.node.Addr().String(), "--from-ca", c.ca,
			"--from-token-file", file, "--interval", "50ms"})
	}()
	copies := func(value string) {
		waitFor(t, value, func() bool {
			return len(ended) > 0 || strings.Contains(target.run("sub", "orders.>", "--from", "first", "--no-follow").out, value)
		})
		if len(ended) > 0 {
			t.Fatalf("the mirror has ended:\n%s", told.String())
		}
	}
	copies("before")
	c.replaceToken(file, -time.Minute)
	if !told.Await("expired", time.After(time.Minute)) {
		t.Errorf("the mirror does not say why it waits:\n%s", told.String())
	}
	c.replaceToken(file, time.Hour)
	c.admin.ok("pub", "orders.new", "after")
	copies("after")

	c.admin.ok("acl", "deny", "corp:ann", "admin", ">")
	if code := <-ended; code != problem.ExitError || !strings.Contains(told.String(), "shut out") {
		t.Errorf("after a shut-out, the mirror exits with %d:\n%s", code, told.String())
	}
}

// A backup and other long commands connect again for each admin call.
func TestAdminCallWaitsOnlyForALaterToken(t *testing.T) {
	t.Parallel()
	c := startCompany(t)
	file := filepath.Join(t.TempDir(), "token")
	var told clitest.Buffer
	cn := &cli.Connection{App: newCLI(t, c.node).watchedApp(&told), CA: c.ca, TokenFile: file, ServerFlag: new(pflag.Flag), Timeout: time.Hour}
	list := func() error {
		return cn.Admin(t.Context(), "no list", func(ctx context.Context, s adminv1.StreamServiceClient) error {
			_, err := s.ListStreams(ctx, new(adminv1.ListStreamsRequest))
			return err
		})
	}
	c.replaceToken(file, -time.Minute)
	if err := list(); err == nil {
		t.Fatal("an expired token works")
	}
	c.replaceToken(file, time.Hour)
	if err := list(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	listed := make(chan error)
	go func() { listed <- list() }()
	if !told.Await("there is no new token", time.After(time.Minute)) {
		t.Error("there is no warning")
	}
	c.replaceToken(file, time.Hour)
	if err := <-listed; err != nil {
		t.Error(err)
	}
}
