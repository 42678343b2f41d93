package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// A key-value store as its commands print it.
func TestKV(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("kv get users 4711")
	step("kv put users 4711 Ada")
	step("kv watch users")
	step("kv create users --history 65")
	step("kv create users --history 3")
	step("kv create users --history 3")
	step("kv create users")
	step("kv get users 4711")
	step("kv put users 4711 Ada --create")
	step("kv put users 4711 Eve --create")
	step("kv put users 4711 Grace --revision 0")
	step("kv put users 4711 Eve --revision 0 --json")
	c.typing("from a file").ok("kv", "put", "users", "0815", "-")
	step("kv get users 0815")
	step("kv get users 4711 --json")
	step("kv ls users")
	step("kv ls users -o yaml")
	step("kv watch users --count 2")
	step("kv watch users 4711 --count 1 -o wide")
	step("kv rm users 4711")
	step("kv rm users 4711")
	step("kv history users 4711")
	step("kv history users nobody")
	step("kv ls users --json")
	step("kv watch users --count 1 --json")
	c.ok("kv", "put", "users", "\xff", "\xfe")
	if out := c.ok("kv", "get", "users", "\xff", "--json"); !strings.Contains(out, `"key_base64": "/w=="`) || !strings.Contains(out, `"value": "/g=="`) {
		t.Error(out)
	}
	step("stream create all")
	step("kv put all a b")
	step("stream edit all --keep-latest 1")
	step("stream edit all --keep-latest 1 --yes")
	step("kv put all a b")
	step("stream edit all --keep-latest 0")
	step("stream edit users --keep-latest 2 --yes")
	step("stream show users")
	step("kv create users --history 2 --json")
	step("__complete kv get u")
	clitest.Golden(t, "kv.txt", story.String())
}
