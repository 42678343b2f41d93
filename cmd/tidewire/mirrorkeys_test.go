package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

func TestMirrorReportsAKeyWhoseTombstoneIsGone(t *testing.T) {
	source := clitest.StartNode(t, t.TempDir(), false)
	from, to := newCLI(t, source), newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for bucket, purge := range map[string]string{"gap": "--key=gone", "start": "--before=next"} {
		once := []string{"mirror", bucket, "--from", source.Addr().String(), "--once"}
		promote := []string{"mirror", "promote", bucket, "--from", source.Addr().String(), "--yes"}
		from.ok("kv", "create", bucket, "--partitions", "2")
		for _, key := range []string{"stays", "gone", "seen"} {
			from.ok("kv", "put", bucket, key, "old")
		}
		from.ok("kv", "rm", bucket, "seen")
		to.ok(once...)
		from.ok("kv", "rm", bucket, "gone")
		from.ok("stream", "purge", bucket, purge, "--yes")
		from.ok("kv", "put", bucket, "stays", "new")
		to.fails(1, once, `"gone", 1 key in all`)
		to.fails(1, promote, `"gone", 1 key in all`)
		to.ok("stream", "purge", bucket, "--key", "gone", "--yes")
		to.ok(promote...)
		if got := strings.TrimSpace(to.ok("kv", "ls", bucket)); got != "stays" {
			t.Errorf("after %s, the target has the keys %q", purge, got)
		}
	}
}
