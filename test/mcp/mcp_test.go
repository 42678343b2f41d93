//go:build mcp

// Package mcp runs the official TypeScript MCP client against `tidewire mcp` of build/tidewire. `make mcp` runs it.
package mcp

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// cluster is three nodes with TLS. ann is an administrator, shop uses the stream orders, and intern may only read it.
type cluster struct {
	*harness.Cluster
	t           *testing.T
	binary, dir string
}

func startCluster(t *testing.T) *cluster {
	root, err := harness.Root()
	must(t, err)
	c := &cluster{t: t, binary: filepath.Join(root, "build/tidewire"), dir: t.TempDir()}
	harness.Command{Args: []string{c.binary, "cert", "init", "--certs", c.path("certs")}}.Run(t)
	c.Cluster = harness.NewCluster(t, harness.ClusterConfig{Place: func(i int, node *harness.Config) {
		node.Binary = c.binary
		node.Flags = append(node.Flags, "--dev=false", "--certs", c.path("certs"), "--log-audit", c.path(fmt.Sprint(i, ".audit")))
	}})
	for _, command := range []string{"cluster status --wait 2m", "stream create orders --partitions 3", "stream create payroll", "pub payroll secret",
		"acl allow ann admin >", "acl allow ann read >", "acl allow shop publish orders.>", "acl allow intern read orders.>"} {
		c.admin(command)
	}
	for _, user := range []string{"ann", "shop", "intern"} {
		must(t, os.WriteFile(c.path(user), []byte(c.admin("token create "+user)), 0o600))
	}
	return c
}

func (c *cluster) path(name string) string { return filepath.Join(c.dir, name) }

func (c *cluster) admin(command string) string {
	c.t.Helper()
	return harness.Command{Args: slices.Concat([]string{c.binary}, strings.Fields(command), []string{"--server", c.Addresses(), "--certs", c.path("certs")})}.Run(c.t)
}

// assist runs a task of js/assistant.js with the token of a user.
func (c *cluster) assist(task, user string, flags ...string) {
	c.t.Helper()
	c.t.Log(harness.Command{Args: slices.Concat([]string{"node", "test/mcp/js/assistant.js", task,
		c.binary, "mcp", "--server", c.Addresses(), "--token-file", c.path(user)}, flags)}.Run(c.t))
}

// publish lets shop publish up to 100 records of 1 KiB a second until the test ends. It returns the count of their acks.
func (c *cluster) publish() *atomic.Int64 {
	token, err := os.ReadFile(c.path("shop"))
	must(c.t, err)
	shop, err := client.Connect(c.t.Context(), c.Addresses(), client.WithToken(strings.TrimSpace(string(token))))
	must(c.t, err)
	var acked atomic.Int64
	var running sync.WaitGroup
	running.Go(func() {
		ctx := c.t.Context()
		for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
			if _, err := shop.Publish(ctx, client.Message{Subject: "orders.new", Value: make([]byte, 1024)}); err == nil {
				acked.Add(1)
			} else if context.Cause(ctx) == nil {
				c.t.Error("shop:", err)
				return
			}
		}
	})
	c.t.Cleanup(func() {
		running.Wait()
		shop.Close()
	})
	return &acked
}

// changes returns the changes that the audit logs have from mcp, as "user action".
func (c *cluster) changes() (all []string) {
	for i := range c.Nodes {
		log, err := os.ReadFile(c.path(fmt.Sprint(i, ".audit")))
		must(c.t, err)
		for line := range strings.Lines(string(log)) {
			var e struct{ Who, Via, Action, Request, Outcome string }
			whole := json.Unmarshal([]byte(line), &e) == nil
			if whole && e.Via == "mcp" && e.Outcome == "ok" && !strings.Contains(e.Request, "validate") {
				all = append(all, e.Who+" "+e.Action)
			}
		}
	}
	slices.Sort(all)
	return all
}

func TestAssistantUndoesWrongQuota(t *testing.T) {
	c := startCluster(t)
	c.admin("quota set shop --publish-bytes 7MiB --streams 5") // the assistant is told neither the client nor this value
	c.admin("quota set intern --connections 50")
	acked, want := c.publish(), c.admin("export")
	await(t, "the load", func() bool { return acked.Load() >= 100 })
	c.admin("quota set shop --publish-bytes 1KiB")

	c.assist("mayOnlyRead", "ann")
	c.assist("hasFewPermissions", "intern", "--allow-changes")
	if c.admin("export") == want {
		t.Fatal("the quota is right before the assistant has changed it")
	}
	c.assist("undoQuota", "ann", "--allow-changes")
	if got := c.admin("export"); got != want {
		t.Fatalf("the cluster has\n%s\nand had\n%s", got, want)
	}
	goal := acked.Load() + 300 // under the wrong quota, that takes longer than await waits
	await(t, "the old throughput", func() bool { return acked.Load() >= goal })

	c.assist("drainAndUndrain", "ann", "--allow-changes")
	await(t, "exactly these changes in the audit logs", func() bool {
		return slices.Equal(c.changes(), []string{"ann DrainNode", "ann SetQuota", "ann UndrainNode"})
	})
}

func await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.Tick(50 * time.Millisecond)
	for late := time.Now().Add(harness.Timeout); !ok(); <-tick {
		if time.Now().After(late) || t.Failed() {
			t.Fatal("waited in vain for", what)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
