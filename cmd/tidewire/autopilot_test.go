package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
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

// --throttle and the mode change apart from each other.
func TestAutopilotThrottle(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for _, step := range []struct {
		args, mode string
		throttle   bool
	}{{"", "advise", false}, {"--throttle", "advise", true}, {"on", "on", true}, {"--throttle=false", "on", false}, {"off --throttle", "off", true}} {
		for _, args := range []string{step.args, ""} {
			var got struct {
				Mode     string
				Throttle bool
			}
			if err := json.Unmarshal([]byte(c.ok(strings.Fields("autopilot --json "+args)...)), &got); err != nil || got.Mode != step.mode || got.Throttle != step.throttle {
				t.Errorf("after %q: %+v, %v", step.args, got, err)
			}
		}
	}
}

// A command that times out at a rate limit names the limit, and does not blame the node.
func TestTimeoutNamesRateLimit(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.says("stream create a --max-publish-rate 1KiB")
	c.ok("pub", "a", strings.Repeat("x", 600<<10)) // the next record waits for 10 minutes
	const limit = `stream "a" is at its rate limit of 1.00 KiB/s`
	c.fails(problem.ExitError, []string{"pub", "a", "x", "--timeout", "1s"}, "TW-6089", limit)
	c.typing("x\ny\n").fails(problem.ExitError, []string{"pub", "a", "--timeout", "1s"}, "TW-6089", limit)
}

func TestRateLimitFlag(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.fails(2, []string{"stream", "create", "a", "--max-publish-rate", "100"}, "below 1KiB")
	c.says("stream create a --max-publish-rate 2MiB")
	c.says("stream show a", "it takes 2.00 MiB a second")
	c.says("stream edit a --max-publish-rate 0")
	if got := c.ok("stream", "show", "a"); strings.Contains(got, "a second") {
		t.Errorf("after the removal: %s", got)
	}
}
