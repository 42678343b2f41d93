package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestReshapeUsage(t *testing.T) {
	c := newCLI(t, nil)
	c.fails(problem.ExitUsage, []string{"cluster", "drain"}, "an argument is missing")
	c.fails(problem.ExitUsage, []string{"cluster", "undrain", "0"}, `"0" is neither the number nor the address of a node`)
	c.fails(problem.ExitUsage, []string{"cluster", "replace", "2"}, "--with is missing")
	c.fails(problem.ExitUsage, []string{"cluster", "replace", "2", "--with", "2"}, "--with names node 2 itself")
	c.fails(problem.ExitUsage, []string{"cluster", "remove", "2", "--dry-run", "--no-wait"}, "--no-wait and --dry-run exclude each other")
	c.fails(problem.ExitUsage, []string{"stream", "edit", "a", "--replicas", "0"}, "--replicas 0 is not 1 to")
	c.fails(problem.ExitUsage, []string{"stream", "edit", "a", "--partitions", "0"}, "--partitions 0 is not 1 to")
	c.fails(problem.ExitUsage, []string{"stream", "edit", "a", "--partitions", "2", "--no-wait"}, "--no-wait needs --replicas")
}

// A command that names an unknown node, or has nothing to cancel, does not pretend anything else.
func TestNothingToReshape(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	if got := c.ok("cluster", "rebalance", "--cancel"); !strings.Contains(got, "nothing to cancel") {
		t.Errorf("nothing was cancelled, but: %q", got)
	}
	c.fails(problem.ExitUsage, []string{"cluster", "drain", "b"}, `"b" is neither the number nor the address of a node`)
	c.fails(problem.ExitError, []string{"cluster", "undrain", "127.0.0.1"}, "node 1 was not undrained")
	if r := c.run("cluster", "rebalance"); r.code != 0 || !strings.Contains(r.err, "the cluster has one node") {
		t.Errorf("a node that is alone: %+v", r)
	}
	for _, args := range [][]string{{"drain", "1"}, {"undrain", "1"}, {"remove", "1", "--yes"}, {"replace", "1", "--with", "2", "--yes"}} {
		if r := c.run(append([]string{"cluster"}, args...)...); r.code == 0 || !strings.Contains(r.err, "the cluster has one node") {
			t.Errorf("%s of a node that is alone: %+v", args[0], r)
		}
	}
	if r := c.run("cluster", "undrain", "9"); r.code == 0 || !strings.Contains(r.err, "node 9 was not undrained") {
		t.Errorf("an unknown node: %+v", r)
	}
}
