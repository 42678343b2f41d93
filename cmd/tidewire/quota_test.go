package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// limits returns the limits of all quotas, without their use.
func (c *shell) limits() (text string) {
	c.t.Helper()
	var all []quotaJSON
	if err := json.Unmarshal([]byte(c.ok("quota", "ls", "--json")), &all); err != nil {
		c.t.Fatal(err)
	}
	for _, q := range all {
		for _, l := range q.Limits {
			text += fmt.Sprintf("%s %s %d; ", q.Who, l.Name, l.Limit)
		}
	}
	return text
}

func TestQuotaCommands(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for _, x := range []struct{ args, says, limits string }{
		{"set shop --publish-bytes 1MiB/s --streams 1_000", "quota of shop: publish_bytes 1.00 MiB/s, streams 1,000", "shop publish_bytes 1048576; shop streams 1000; "},
		{"set shop --streams none --stored-bytes 10GB", "stored_bytes", "shop publish_bytes 1048576; shop stored_bytes 10000000000; "},
		{"set shop --publish-bytes 0 --stored-bytes none", "shop has no quota", ""},
		{"set shop --connections 5", "connections 5", "shop connections 5; "},
		{"ls shop", "shop  connections  5", "shop connections 5; "},
		{"rm shop", "removed the quota of shop: connections 5", ""},
		{"rm shop", "shop has no quota", ""},
	} {
		if out := c.ok(strings.Fields("quota " + x.args)...); !strings.Contains(out, x.says) || c.limits() != x.limits {
			t.Errorf("quota %s says %q, and leaves %q", x.args, out, c.limits())
		}
	}
	for args, says := range map[string]string{
		"set shop":                     "give at least one limit",
		"set * --streams 1":            "name a client or a role",
		"set shop --streams 1MiB":      `--streams: "1MiB" is not a whole number`,
		"set shop --stored-bytes 10PB": "can be at most",
		"rm a,b":                       "cannot be a name",
	} {
		c.fails(problem.ExitUsage, strings.Fields("quota "+args), says)
	}
	c.ok("quota", "set", "shop", "--streams", "1")
	if got := c.ok("__complete", "quota", "rm", ""); got != "shop\n:4\n" {
		t.Errorf("quota rm completes to %q", got)
	}
}

// A restore adds the quotas that the cluster lacks, and leaves the others.
func TestBackupHasQuotas(t *testing.T) {
	c, store := newCLI(t, clitest.StartNode(t, t.TempDir(), false)), t.TempDir()
	c.ok("quota", "set", "billing", "--streams", "1")
	c.ok("quota", "set", "shop", "--streams", "2")
	c.ok("backup", "create", store)
	c.ok("quota", "rm", "billing")
	c.ok("quota", "set", "shop", "--streams", "3")
	c.ok("backup", "restore", store, "--access")
	if got := c.limits(); got != "billing streams 1; shop streams 3; " {
		t.Error(got)
	}
}
