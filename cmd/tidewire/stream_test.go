package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

func TestStreams(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	var story strings.Builder
	step := func(args ...string) {
		r := c.run(args...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", strings.Join(args, " "), scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("stream", "ls")
	step("stream", "ls", "--json")
	step("pub", "nowhere", "x")
	step("stream", "create", "logs", "--partitions", "4", "--max-age", "7d", "--max-bytes", "10GiB", "--max-records", "1000000")
	step("stream", "create", "shop", "--subject", "orders.>", "--subject", "returns.*")
	step("stream", "create", "shop", "--subject", "orders.>", "--subject", "returns.*") // again: no error
	step("stream", "create", "shop")
	step("stream", "create", "mine", "--subject", "orders.new")
	step("stream", "create", "bad name")
	step("stream", "create", "mine", "--subject", "a..b")
	step("stream", "ls")
	step("stream", "ls", "--names")
	step("stream", "show", "logs")
	step("stream", "show", "nope")
	step("stream", "rm", "nope", "--yes")
	step("stream", "rm", "shop")
	c.typed = true
	c = c.typing("n\n")
	step("stream", "rm", "shop")
	c = c.typing("y\n")
	step("stream", "rm", "shop")
	step("stream", "rm", "logs", "--purge", "--yes", "--json")
	step("stream", "ls") // shop can still be brought back
	clitest.Golden(t, "streams.txt", story.String())
}
