package main

import (
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// A refused command leaves no stream behind.
func TestTieringExcludesKeepLatest(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.fails(2, []string{"stream", "create", "users", "--keep-latest", "1", "--tier-after", "1h"}, "--keep-latest excludes")
	if names := c.ok("stream", "ls", "--names"); names != "" {
		t.Errorf("there are the streams %q", names)
	}
}
