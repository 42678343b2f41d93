//go:build !race

package main

import (
	"path/filepath"
	"strings"
	"testing"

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

// Copies do not depend on the limit of the stream.
func TestLargeRecordInCopies(t *testing.T) {
	t.Parallel()
	source, store := clitest.StartNode(t, t.TempDir(), false), filepath.Join(t.TempDir(), "backups")
	from := newCLI(t, source)
	for _, name := range []string{"files", "lowered"} {
		from.ok("stream", "create", name, "--max-record-bytes", "3MiB")
		from.typing("a\n"+largeValue+"\nb\n").ok("pub", name)
	}
	from.ok("stream", "edit", "lowered", "--max-record-bytes", "0", "--yes")
	from.ok("backup", "create", store)

	to := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	mirror := []string{"mirror", "files", "--from", source.Addr().String(), "--once"}
	to.ok("backup", "restore", store, "--stream", "lowered")
	to.hasLarge("lowered")
	to.ok(mirror...)
	to.hasLarge("files")
	to.says("stream show files", "records of up to 3.0")
	from.ok("stream", "edit", "files", "--max-record-bytes", "5MiB", "--yes")
	to.ok(mirror...)
	to.says("stream show files", "records of up to 5.0")
}
