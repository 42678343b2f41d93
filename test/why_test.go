//go:build linux && faults

package test

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/test/harness"
)

// TestWhy: tidewire why names a slow disk, a lost node and a lost majority. It is given all addresses, and the first nodes are those that fail.
func TestWhy(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.ClusterConfig{})
	finds := func(kind, about string, args ...string) bool {
		type finding struct{ Kind, About string }
		var report struct {
			OK       bool
			Findings []finding
		}
		if err := json.Unmarshal([]byte(c.Tidewire(append([]string{"why", "-o", "json", "--timeout", "1m"}, args...)...)), &report); err != nil {
			t.Fatal(err)
		}
		return !report.OK && slices.Contains(report.Findings, finding{kind, about})
	}
	c.Tidewire("cluster", "status", "--wait", "1m")
	c.Tidewire("stream", "create", "orders", "--timeout", "1m")

	slow := harness.Delay(t, c.Nodes[1].Pid(), "fdatasync", 120*time.Millisecond)
	until(t, "why names the slow disk", func() bool {
		c.Tidewire("pub", "orders", "x", "--timeout", "1m")
		return finds("disk-slow", "node 2")
	})
	slow.End()

	c.Nodes[0].Kill()
	for _, args := range [][]string{nil, {"orders"}, {"node", "1"}} {
		if !finds("node-down", "node 1", args...) {
			t.Errorf("why %v does not name the lost node", args)
		}
	}

	c.Nodes[1].Kill()
	if !finds("no-quorum", "cluster") || !finds("stream-stopped", "stream orders", "orders") {
		t.Errorf("without a majority, why says:\n%s", c.Tidewire("why"))
	}
}
