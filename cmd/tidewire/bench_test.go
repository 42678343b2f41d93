package main

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestBench(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	c := newCLI(t, n)
	run := func(args ...string) (m map[string]any) {
		t.Helper()
		out := c.ok(append(append([]string{"bench"}, args...), "--json")...)
		if err := json.Unmarshal([]byte(out), &m); err != nil {
			t.Fatal(err)
		}
		return m
	}
	check := func(m map[string]any, want map[string]any) {
		t.Helper()
		for k, v := range want {
			if !reflect.DeepEqual(m[k], v) {
				t.Errorf("%s %s is %v, not %v", m["workload"], k, m[k], v)
			}
		}
	}
	m := run("pub", "--records", "5000", "--warmup", "0", "--size", "64B", "--connections", "2", "--partitions", "3", "--in-flight", "500", "--batch", "50", "--disk", t.TempDir())
	check(m, map[string]any{"workload": "pub", "records": 5000.0, "bytes": 320000.0, "partitions": 3.0, "connections": 2.0, "in_flight": 500.0,
		"batch": 50.0, "size_bytes": 64.0, "durability": "every ack: fsynced on 1 of 1", "latency_from": "the call to its ack"})
	if l := m["latency"].(map[string]any); l["count"] != 5000.0 || l["p50_us"].(float64) <= 0 || l["max_us"].(float64) < l["p99_us"].(float64) {
		t.Errorf("latency is %v", l)
	}
	if d := m["disk"].(map[string]any); d["write_bytes"] != 4096.0 {
		t.Errorf("disk is %v", d)
	}
	check(run("sub"), map[string]any{"workload": "sub", "records": 5000.0, "partitions": 3.0, "connections": 1.0, "durability": ""})
	check(run("pub", "--records", "50", "--warmup", "0", "--in-flight", "1", "--batch", "1"), map[string]any{"records": 50.0, "in_flight": 1.0, "batch": 1.0})
	check(run("pub", "--duration", "100ms", "--warmup", "50ms", "--rate", "1000"), map[string]any{"records": 100.0, "rate_wanted": 1000.0,
		"latency_from": "the time a record was meant to be sent to its ack"})
	check(run("rtt", "--duration", "100ms", "--warmup", "50ms", "--rate", "2000"), map[string]any{"workload": "rtt", "records": 200.0, "quorum": 1.0})

	clitest.Golden(t, "bench.txt", benchNumbers(c.ok("bench", "pub", "--records", "100", "--warmup", "0", "--disk", ".")+
		c.ok("bench", "pub", "--records", "100", "--warmup", "0", "--rate", "5000", "--batch", "1")+c.ok("bench", "sub", "--records", "100")))
	c.fails(problem.ExitError, []string{"bench", "sub", "--subject", "nothing"}, "no records are stored under nothing", "tidewire bench pub")
	c.fails(problem.ExitError, []string{"bench", "pub", "--partitions", "5"}, "has 3 partitions, not 5")
	c.fails(problem.ExitError, []string{"bench", "pub", "--disk", "/nonexistent"}, "the disk could not be measured")
}

// bench pub --records stores so many, and no warm-up beside them.
func TestBenchStoresRecords(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("bench", "pub", "--records", "2000")
	if got := c.ok("sub", "bench", "--no-follow", "--quiet", "--format", "%p\\n"); strings.Count(got, "\n") != 2000 {
		t.Errorf("%d records are stored", strings.Count(got, "\n"))
	}
}

// benchNumbers scrubs what depends on the machine.
func benchNumbers(s string) string {
	var out strings.Builder
	for line := range strings.Lines(scrub(s)) {
		if strings.HasPrefix(line, "machine") {
			line = "machine  MACHINE\n"
		}
		out.WriteString(strings.Join(strings.Fields(line), " ") + "\n")
	}
	return out.String()
}
