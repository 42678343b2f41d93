//go:build !race

package main

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// largeValue exceeds 1 MiB, and as JSON also the longest line of a record without a large value.
var largeValue = strings.Repeat("\x01\x02", 1<<20+100)

// hasLarge checks that a subject has largeValue between two small records.
func (c *shell) hasLarge(subject string) {
	c.t.Helper()
	if got := c.ok("sub", subject, "--no-follow", "--format", "%v|"); got != "a|"+largeValue+"|b|" {
		c.t.Errorf("%s has %d bytes: %.20q", subject, len(got), got)
	}
}

func TestLargeRecordInCommands(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for _, name := range []string{"lines", "whole", "json", "bench"} {
		c.ok("stream", "create", name, "--max-record-bytes", "3MiB")
	}
	c.typing("a\n"+largeValue+"\nb\n").ok("pub", "lines")
	c.hasLarge("lines")
	for _, value := range []string{"a", largeValue, "b"} {
		c.typing(value).ok("pub", "whole", "--whole")
	}
	c.hasLarge("whole")
	c.typing(c.ok("sub", "whole", "--no-follow", "--json")).ok("pub", "json", "--from-json")
	c.hasLarge("json")
	c.says("bench pub --size 2500000 --records 3 --connections 1", "3 records")

	for range 2 {
		c.ok("kv", "create", "files", "--max-record-bytes", "3MiB")
	}
	c.typing(largeValue).ok("kv", "put", "files", "one", "-")
	if got := c.ok("kv", "get", "files", "one", "--raw"); got != largeValue {
		t.Errorf("the key has %d bytes", len(got))
	}
	c.fails(problem.ExitUsage, []string{"kv", "create", "more", "--max-record-bytes", "17MiB"}, "16MiB")
}

// Copies do not depend on the limit of the stream. They need only a cluster that is upgraded.
func TestLargeRecordInCopies(t *testing.T) {
	t.Parallel()
	source, store, dir := clitest.StartNode(t, t.TempDir(), false), filepath.Join(t.TempDir(), "backups"), t.TempDir()
	from := newCLI(t, source)
	for _, name := range []string{"files", "lowered"} {
		from.ok("stream", "create", name, "--max-record-bytes", "3MiB")
		from.typing("a\n"+largeValue+"\nb\n").ok("pub", name)
	}
	from.ok("stream", "edit", "lowered", "--max-record-bytes", "0", "--yes")
	from.ok("backup", "create", store)

	old := sure(broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: dir, MaxFormat: 20}))
	if err := old.Stop(context.Background()); err != nil {
		t.Fatal(err)
	}
	to := newCLI(t, clitest.StartNode(t, dir, false))
	mirror := []string{"mirror", "files", "--from", source.Addr().String(), "--once"}
	restore := []string{"backup", "restore", store, "--stream", "lowered"}
	for _, args := range [][]string{{"stream", "create", "new", "--max-record-bytes", "2MiB"}, {"kv", "create", "new", "--max-record-bytes", "2MiB"},
		{"backup", "restore", store, "--stream", "files"}} {
		to.fails(problem.ExitError, args, "tidewire cluster upgrade")
	}
	if got := to.ok("stream", "ls", "--names"); got != "" {
		t.Errorf("refused commands have left the streams %q", got)
	}
	to.fails(problem.ExitError, restore, "a record above 1 MiB", "tidewire cluster upgrade")
	to.fails(problem.ExitError, mirror, "does not get this limit", "a record above 1 MiB", "tidewire cluster upgrade")

	to.ok("cluster", "upgrade", "--yes")
	to.ok(restore...)
	to.hasLarge("lowered")
	to.ok(mirror...)
	to.hasLarge("files")
	to.says("stream show files", "records of up to 3.0")
	from.ok("stream", "edit", "files", "--max-record-bytes", "5MiB", "--yes")
	to.ok(mirror...)
	to.says("stream show files", "records of up to 5.0")
}
