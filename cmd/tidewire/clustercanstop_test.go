package main

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/deaf"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/explain"
	"github.com/tidewire/tidewire/internal/problem"
)

func TestCanStopOneNode(t *testing.T) {
	n := startNode(t, t.TempDir(), true)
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
		"1 --wait soon": `"soon" is no duration`, "1 --wait=-1s": "is no duration"} {
		c.fails(problem.ExitUsage, strings.Fields("cluster can-stop "+args), want)
	}
	c.fails(problem.ExitError, []string{"cluster", "can-stop", "1", "--server", deaf.Address(t)}, "TW-5001")
}

// --wait goes on while the node that it asks restarts and while the answer is no, and says each reason once.
func TestCanStopWaits(t *testing.T) {
	no := &diagnose.Verdict{Findings: diagnose.Findings{{Why: "node 3 lags."}}}
	answers := []*diagnose.Verdict{nil, no, no, {OK: true}}
	ask := func() (v *diagnose.Verdict, err error) {
		if v, answers = answers[0], answers[1:]; v == nil {
			err = &problem.Error{ID: explain.NotConnected, What: "no connection"}
		}
		return v, err
	}
	said := new(buffer)
	cn := &connection{app: &app{err: said}}
	v, err := cn.awaitYes(context.Background(), time.Hour, ask)
	if err != nil || !v.OK || said.String() != "waiting: no connection\nwaiting: node 3 lags.\n" {
		t.Errorf("%+v, %v, after %q", v, err, said.String())
	}
	answers = []*diagnose.Verdict{no}
	if v, err := cn.awaitYes(context.Background(), 0, ask); err != nil || v.OK {
		t.Errorf("without --wait: %+v, %v", v, err)
	}
}
