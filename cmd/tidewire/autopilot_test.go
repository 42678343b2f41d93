package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// The mode is advise at first, and survives a restart.
func TestAutopilotMode(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, false)
	c := newCLI(t, n)
	if got := c.ok("autopilot"); !strings.HasPrefix(got, "autopilot advise:") {
		t.Errorf("at first: %s", got)
	}
	c.fails(2, []string{"autopilot", "ON"}, "off, advise or on")
	var set autopilotJSON
	if err := json.Unmarshal([]byte(c.ok("autopilot", "on", "--json")), &set); err != nil || set.Mode != "on" || set.Previous != "advise" {
		t.Errorf("set: %+v, %v", set, err)
	}
	clitest.StopNode(t, n)
	if got := newCLI(t, clitest.StartNode(t, dir, false)).ok("autopilot"); !strings.HasPrefix(got, "autopilot on:") {
		t.Errorf("after a restart: %s", got)
	}
}
