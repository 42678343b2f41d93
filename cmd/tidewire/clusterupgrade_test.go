package main

import (
	"context"
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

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
	n := start(dir, 21)
	c := newCLI(t, n)
	c.fails(problem.ExitError, []string{"cluster", "upgrade"}, "cluster.max-format")
	c.says("cluster status", "21 in use, up to 21 allowed", "rollback: possible to 0.3.0 (format 21), kept by cluster.max-format 21")
	c.says("why", "does not use data format 22", "cluster.max-format of this node")
	if err := n.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, n := range []*broker.Node{start(dir, 0), start(t.TempDir(), 0)} {
		c := newCLI(t, n)
		c.says("cluster upgrade --yes", "already uses data format 22")
		status := c.ok("cluster", "status")
		if !strings.Contains(status, "22 in use") || strings.Contains(status, "rollback") || strings.Contains(status, "upgrade") {
			t.Errorf("the status is\n%s", status)
		}
	}
}

func TestLateMaxFormatWarns(t *testing.T) {
	t.Parallel()
	for name, secret := range map[string]string{"standalone": "", "cluster": "the secret of this cluster"} {
		dir := t.TempDir()
		for i, start := range []struct{ maxFormat, warnings int }{{21, 0}, {0, 0}, {22, 0}, {21, 1}} {
			core, logs := observer.New(zap.WarnLevel)
			n := sure(broker.Start(t.Context(), broker.Config{
				Address:   "127.0.0.1:0",
				DataDir:   dir,
				Secret:    secret,
				MaxFormat: start.maxFormat,
				Logger:    zap.New(core),
			}))
			if err := n.Stop(t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := logs.FilterMessageSnippet("a rollback is not possible").Len(); got != start.warnings {
				t.Errorf("%s, start %d: %d warnings, want %d", name, i+1, got, start.warnings)
			}
		}
	}
}
