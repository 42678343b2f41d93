package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// The window of ids and the delays of records are set by flags, and a backup and an export keep them.
func TestIDWindowAndDelay(t *testing.T) {
	t.Parallel()
	c, store := newCLI(t, clitest.StartNode(t, t.TempDir(), false)), t.TempDir()
	c.fails(2, []string{"stream", "create", "jobs", "--id-window", "1m"}, "not 2m to 365d")
	c.ok("stream", "create", "jobs", "--id-window", "1h", "--max-age", "1d")
	if out := c.ok("stream", "edit", "jobs", "--id-window", "3h"); !strings.Contains(out, "remembers ids for 3h") {
		t.Error(out)
	}
	c.fails(1, []string{"pub", "jobs", "never", "--delay", "2d"}, "retention would delete this record before it is due")
	c.ok("pub", "jobs", "later", "--delay", "2h")
	c.ok("pub", "jobs", "now", "--delay", "0s")
	c.ok("backup", "create", store)

	c = newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("backup", "restore", store)
	if out := c.ok("sub", "jobs", "--queue", "workers", "--count", "1"); out != "now\n" {
		t.Errorf("the queue gives %q", out)
	}
	c.fails(2, []string{"stream", "edit", "jobs", "--max-age", "1h"}, "queue workers loses records before they are due")
	file, exported := filepath.Join(t.TempDir(), "cluster.yaml"), c.ok("export")
	if !strings.Contains(exported, "id_window: 3h") {
		t.Error(exported)
	}
	if err := os.WriteFile(file, []byte(strings.Replace(exported, "id_window: 3h", "id_window: 2d", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	c.ok("apply", "-f", file, "--yes")
	if out := c.ok("stream", "show", "jobs", "--json"); !strings.Contains(out, `"id_window_s": 172800`) {
		t.Error(out)
	}
	c.ok("stream", "edit", "jobs", "--id-window", "none")
	if out := c.ok("stream", "show", "jobs"); strings.Contains(out, "remembers") {
		t.Error(out)
	}
}
