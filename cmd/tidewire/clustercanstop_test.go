package main

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/testing/deaf"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestCanStopOneNode(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("pub", "orders.new", "x")
	for _, args := range []string{"1", "1 --wait", "--wait 1h 1", "1 --wait=1h", n.Addr().String()} { // waiting cannot help
		r := c.run(strings.Fields("cluster can-stop " + args)...)
		if r.code != problem.ExitError || !strings.Contains(r.out, "while node 1 is stopped: orders.") || !strings.Contains(r.err, "TW-6044") {
			t.Errorf("can-stop %s: %+v", args, r)
		}
	}
	var v diagnose.Verdict
	if err := json.Unmarshal([]byte(c.ok("cluster", "can-stop", "1", "--allow-few-replicas", "--json")), &v); err != nil || !v.OK || len(v.Findings) != 1 || v.Findings[0].Level != "note" {
		t.Errorf("with few replicas allowed: %+v, %v", v, err)
	}
	for args, want := range map[string]string{"7 --wait": "there is no node 7", "b --wait": "neither the number nor the address", "1 2": "give one node",
		"1 --wait soon": `"soon" is not a duration`, "1 --wait=-1s": "is not a duration"} {
		c.fails(problem.ExitUsage, strings.Fields("cluster can-stop "+args), want)
	}
	c.fails(problem.ExitError, []string{"cluster", "can-stop", "1", "--server", deaf.Address(t)}, "TW-5001")
}
