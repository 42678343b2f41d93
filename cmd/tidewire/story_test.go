package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// Publish, read, look: what a person does in the first minute, as it is printed.
func TestFirstMinute(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	var story strings.Builder
	step := func(args ...string) {
		fmt.Fprintf(&story, "$ tidewire %s\n%s", strings.Join(args, " "), scrub(c.ok(args...)))
	}
	step("pub", "orders.new", "hello")
	step("pub", "orders.new", `{"id": 7}`, "--key", "customer-9", "--header", "trace=4bf9", "--header", "empty=", "--json")
	c = c.typing("first line\n\nthird line, without an end")
	step("pub", "orders.paid", "-")
	step("sub", "orders.>", "--count", "5")
	step("sub", "orders.new", "--count", "2", "--format", `%S/%p %o %t %s key=%k headers=%h value=%v%%\n`)
	step("sub", "orders.new", "--count", "2", "--json")
	step("sub", "orders.*", "--from", "3", "--count", "1", "--format", `[%v]\n`)
	step("stream", "ls")
	step("stream", "show", "orders")
	step("stream", "show", "orders", "--json")
	clitest.Golden(t, "first-minute.txt", story.String())
}
