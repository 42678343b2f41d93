package main

import (
	"regexp"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// The commands that show streams and clusters mark a standby with its age, and then the read-only source.
func TestShowStandby(t *testing.T) {
	t.Parallel()
	source := clitest.StartNode(t, t.TempDir(), false)
	from, to := newCLI(t, source), newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	shows := func(c *shell, pattern string, args ...string) {
		t.Helper()
		if out := c.ok(args...); !regexp.MustCompile(pattern).MatchString(out) {
			t.Errorf("tidewire %v lacks %s:\n%s", args, pattern, out)
		}
	}
	from.ok("stream", "create", "orders")
	from.ok("pub", "orders.new", "1")
	from.ok("pub", "orders.new", "2")
	from.ok("sub", "orders.>", "--as", "billing", "--from", "first", "--count", "1")

	to.ok("mirror", "--all", "--from", source.Addr().String(), "--once")
	const standby = `standby of \S+, complete up to .*\d\d:\d\d:\d\d UTC`
	shows(to, `nothing is wrong\n.*`+standby, "why", "consumer", "billing")
	shows(to, `1 stream: `+standby, "cluster", "status")
	shows(to, `ROLE\n.*`+standby, "stream", "ls")
	shows(to, `standby of .*\ncomplete +up to 2.*\nlast report`, "stream", "show", "orders")
	shows(to, `(?s)"standby": ?true,\s*"complete_up_to"`, "stream", "ls", "--json")

	to.ok("mirror", "promote", "--all", "--from", source.Addr().String(), "--yes")
	shows(to, `KEEPS\n`, "stream", "ls")
	shows(from, `1 stream: read-only, moving to`, "cluster", "status")
	shows(from, `read-only +it moves to`, "stream", "show", "orders")
	shows(from, `"read_only": ?true`, "stream", "show", "orders", "--json")
}
