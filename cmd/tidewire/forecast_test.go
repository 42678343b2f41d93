package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// A new node says from when it will answer. It already checks the values of --if, and they are completed.
func TestForecastOfANewNode(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	if out := c.ok("forecast"); !strings.HasPrefix(out, "Node 1 has no forecast: the node has") {
		t.Errorf("it says %q", out)
	}
	var all []forecastJSON
	if err := json.Unmarshal([]byte(c.ok("forecast", "-o", "json")), &all); err != nil || len(all) != 1 || all[0].Reason == "" || all[0].Disk != nil {
		t.Errorf("%v: %+v", err, all)
	}
	c.fails(problem.ExitUsage, []string{"forecast", "--if", "lose-node=2"}, "--if: there is no node 2")
	if out := c.ok("__complete", "forecast", "--if", ""); !strings.Contains(out, "lose-node=") {
		t.Errorf("it completes %q", out)
	}
}
