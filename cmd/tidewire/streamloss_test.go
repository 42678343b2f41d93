package main

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// Smaller limits say what they remove before they do, and ask only then.
func TestEditSaysWhatGoes(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "logs", "--partitions", "2")
	c.typing(strings.Repeat("a line\n", 500)).ok("pub", "logs", "--key", "a")
	edit := func(flag string) []string { return []string{"stream", "edit", "logs", flag} }

	c.ok(edit("--max-age=1h")...)
	c.ok(edit("--max-bytes=500MB")...)
	c.ok(edit("--max-records=500")...)
	for _, x := range []struct{ flag, want string }{
		{"--max-records=100", "about 400 of 500 records"},
		{"--max-bytes=500", "of 500 records"},
		{"--max-age=1ms", "about 500 of 500 records"},
	} {
		c.fails(problem.ExitUsage, edit(x.flag), x.want)
	}
	c.typed = true
	c.typing("n\n").fails(problem.ExitError, edit("--max-records=100"), "about 400 of 500 records", "Lower the limits of stream logs?", "was not touched")
	c.typed = false
	if r := c.run(append(edit("--max-records=100"), "--yes")...); r.code != 0 || !strings.Contains(r.err, "about 400 of 500 records") {
		t.Errorf("%+v", r)
	}
}

// Limits by size and number delete no newest value, and the command says so.
func TestEditOfStoreLosesNothing(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("kv", "create", "users")
	c.ok("kv", "put", "users", "a", "1")
	c.ok("kv", "put", "users", "b", "2")
	if r := c.run("stream", "edit", "users", "--max-records=1"); r.code != 0 || !strings.Contains(r.out, "also beyond its limit of 1 record") {
		t.Errorf("%+v", r)
	}
}

// Each preview of a loss counts the records in the object store.
func TestPreviewsCountTieredBytes(t *testing.T) {
	n, err := broker.Start(t.Context(), broker.Config{DataDir: t.TempDir(), Address: "127.0.0.1:0", TieringStore: t.TempDir(), KeepInterval: 10 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer n.Stop(context.Background())
	c := newCLI(t, n)
	c.ok("stream", "create", "logs", "--tier-after", "1ms")
	c.typing(strings.Repeat("a line\n", 500)).ok("pub", "logs")
	moved := regexp.MustCompile(`on disk and [0-9.]+ KiB in object storage`)
	question := func(args ...string) string {
		c.typed = true
		defer func() { c.typed = false }()
		return c.typing("n\n").run(args...).err
	}
	for deadline := time.Now().Add(time.Minute); !moved.MatchString(question("stream", "rm", "logs", "--purge")); {
		if time.Now().After(deadline) {
			t.Fatalf("stream rm asks: %s", question("stream", "rm", "logs", "--purge"))
		}
	}
	c.ok("stream", "rm", "logs", "--yes")
	if got := question("stream", "purge", "logs"); !moved.MatchString(got) {
		t.Errorf("stream purge asks: %s", got)
	}
}
