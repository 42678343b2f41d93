package main

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// A backup keeps the seal, and the records of a subject that the stream has lost.
func TestSealAndRemovedSubjectSurviveBackup(t *testing.T) {
	c, store := newCLI(t, clitest.StartNode(t, t.TempDir(), false)), t.TempDir()
	c.ok("stream", "create", "orders", "--subject", "orders.>", "--subject", "returns")
	c.ok("pub", "returns", "old")
	c.fails(2, []string{"stream", "edit", "orders", "--remove-subject", "orders.new"}, "has no filter orders.new")
	c.ok("stream", "edit", "orders", "--remove-subject", "returns")
	c.ok("stream", "edit", "orders", "--seal", "--yes")
	c.ok("stream", "create", "returns")
	c.ok("pub", "returns", "new")
	c.ok("backup", "create", store)

	c = newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("backup", "restore", store)
	c.ok("backup", "restore", store, "--stream", "orders", "--as", "copy")
	if out := c.ok("sub", "returns", "--from", "first", "--no-follow") + c.ok("sub", "copy.returns", "--from", "first", "--no-follow"); out != "old\nnew\nold\n" {
		t.Errorf("records: %q", out)
	}
	if out := c.ok("stream", "show", "orders"); !strings.Contains(out, "sealed") || !strings.Contains(out, "captured before") {
		t.Error(out)
	}
	c.fails(1, []string{"pub", "orders.new", "late"}, "is sealed")
	c.fails(1, []string{"stream", "edit", "orders", "--add-subject", "more"}, "is sealed")
}
