package main

import (
	"context"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestClusterUpgrade(t *testing.T) {
	t.Parallel()
	start := func(dir string, maxFormat int) *broker.Node {
		n := sure(broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: dir, Dev: true, MaxFormat: maxFormat}))
		t.Cleanup(func() { _ = n.Stop(context.Background()) })
		return n
	}
	dir := t.TempDir()
	n := start(dir, 20)
	newCLI(t, n).fails(1, []string{"cluster", "upgrade", "--yes"}, "cluster.max-format")
	if err := n.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	n = start(dir, 0)
	c := newCLI(t, n)
	c.says("cluster upgrade --dry-run", "ready for data format 21")
	c.fails(problem.ExitUsage, []string{"cluster", "upgrade"}, "--yes")
	c.says("cluster status", "up to 20 allowed", "rollback: possible to 0.2.0", "`tidewire cluster upgrade`")
	c.says("cluster upgrade --yes", "uses data format 21 now")

	for _, n := range []*broker.Node{n, start(t.TempDir(), 0)} {
		c := newCLI(t, n)
		c.says("cluster upgrade", "already uses data format 21")
		status := c.ok("cluster", "status")
		if !strings.Contains(status, "21 in use") || strings.Contains(status, "rollback") || strings.Contains(status, "upgrade") {
			t.Errorf("the status is\n%s", status)
		}
	}
}
