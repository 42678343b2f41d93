package main

import (
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestReshapeUsage(t *testing.T) {
	c := newCLI(t, nil)
	c.fails(problem.ExitUsage, []string{"cluster", "drain"}, "an argument is missing")
	c.fails(problem.ExitUsage, []string{"cluster", "undrain", "0"}, `"0" is neither the number nor the address of a node`)
	c.fails(problem.ExitUsage, []string{"cluster", "replace", "2"}, "--with is missing")
	c.fails(problem.ExitUsage, []string{"cluster", "replace", "2", "--with", "2"}, "--with names node 2 itself")
	c.fails(problem.ExitUsage, []string{"cluster", "remove", "2", "--dry-run", "--no-wait"}, "--no-wait and --dry-run exclude each other")
	c.fails(problem.ExitUsage, []string{"stream", "edit", "a", "--replicas", "0"}, "--replicas 0 is not 1 to")
	c.fails(problem.ExitUsage, []string{"stream", "edit", "a", "--partitions", "0"}, "--partitions 0 is not 1 to")
	c.fails(problem.ExitUsage, []string{"stream", "edit", "a", "--partitions", "2", "--no-wait"}, "--no-wait needs --replicas")
}

// Each command says what is true of the node, and advises nothing that would do harm.
func TestReshapeText(t *testing.T) {
	now := &adminv1.Cluster{Nodes: []*adminv1.Member{{Id: 1}, {Id: 2, Removing: true}, {Id: 5}}}
	for _, x := range []struct{ got, words, not string }{
		{drainedText(now, 1, nil), "you can stop it", "nobody"},
		{drainedText(now, 1, []string{"a", "b"}), "nobody can use these streams: a, b", "you can stop it"},
		{drainedText(now, 2, nil), "do not stop it before it has left", "undrain"},
		{leave(1, 5).plan(now, &workJSON{Replicas: 5}), "If node 5 already has a replica", "other nodes"},
		{leave(1, 0).plan(now, &workJSON{Replicas: 5}), "to other nodes", "already has"},
		{keptText(now, 1), "nothing to cancel", "stays"},
		{keptText(now, 2), "node 2 stays", "nothing to cancel"},
	} {
		if !strings.Contains(x.got, x.words) || strings.Contains(x.got, x.not) {
			t.Errorf("%q should have %q, and not %q", x.got, x.words, x.not)
		}
	}
}

// A command that names an unknown node, or has nothing to cancel, does not pretend anything else.
func TestNothingToReshape(t *testing.T) {
	c := newCLI(t, startNode(t, t.TempDir(), true))
	if got := c.ok("cluster", "rebalance", "--cancel"); !strings.Contains(got, "nothing to cancel") {
		t.Errorf("nothing was cancelled, but: %q", got)
	}
	c.fails(problem.ExitUsage, []string{"cluster", "drain", "b"}, `"b" is neither the number nor the address of a node`)
	c.fails(problem.ExitError, []string{"cluster", "undrain", "127.0.0.1"}, "node 1 was not undrained")
	if r := c.run("cluster", "rebalance"); r.code != 0 || !strings.Contains(r.err, "the cluster has one node") {
		t.Errorf("a node that is alone: %+v", r)
	}
	for _, args := range [][]string{{"drain", "1"}, {"undrain", "1"}, {"remove", "1", "--yes"}, {"replace", "1", "--with", "2", "--yes"}} {
		if r := c.run(append([]string{"cluster"}, args...)...); r.code == 0 || !strings.Contains(r.err, "the cluster has one node") {
			t.Errorf("%s of a node that is alone: %+v", args[0], r)
		}
	}
	if r := c.run("cluster", "undrain", "9"); r.code == 0 || !strings.Contains(r.err, "node 9 was not undrained") {
		t.Errorf("an unknown node: %+v", r)
	}
}

func TestRemoveAsks(t *testing.T) {
	for _, x := range []struct {
		leaving, nodes int
		words          string
		harmless       bool
	}{
		{0, 4, "Remove node 1", true},
		{0, 3, "needs both", false},
		{1, 4, "needs both", false},
		{0, 2, "the only copy", false},
	} {
		now := &adminv1.Cluster{}
		for i := range x.nodes {
			now.Nodes = append(now.Nodes, &adminv1.Member{Id: uint64(i + 1), Removing: i > 0 && i <= x.leaving})
		}
		if got, harmless := leave(1, 0).question(now); harmless != x.harmless || !strings.Contains(got, x.words) {
			t.Errorf("%+v: %q, harmless %t", x, got, harmless)
		}
	}
}

func TestAdvance(t *testing.T) {
	var a advance
	a.set(nil, workJSON{Partitions: 4, Replicas: 4, Bytes: 4 << 30}, nil)
	a.marks[0].at = a.marks[0].at.Add(-2 * time.Second)
	a.set(nil, workJSON{Partitions: 3, Replicas: 3, Bytes: 3 << 30}, []*adminv1.Move{{Stream: "orders", Partition: 2, WaitsFor: "start node 4"}})
	done, text := a.look()
	if share := float64(done) / float64(a.total); share < 0.2 || share > 0.3 {
		t.Errorf("%.2f is done", share)
	}
	for _, want := range []string{"1 of 4 replicas, 3.00 GiB left, ", " MiB/s; orders, partition 2: start node 4"} {
		if !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
}

// While nothing is copied, the command says what the cluster waits for.
func TestAdvanceSaysWhyNothingMoves(t *testing.T) {
	nodes := func(change func(n []*adminv1.Member)) *adminv1.Cluster {
		all := []*adminv1.Member{{Id: 1, Role: "leader", Reachable: true}, {Id: 2, Reachable: true}, {Id: 3, Reachable: true}}
		change(all)
		return &adminv1.Cluster{Nodes: all}
	}
	removing := []*adminv1.Move{{Stream: "orders", From: []uint64{3}}}
	for want, x := range map[string]struct {
		now   *adminv1.Cluster
		left  workJSON
		moves []*adminv1.Move
	}{
		"elect a leader":                {nodes(func(n []*adminv1.Member) { n[0].Role = "" }), workJSON{Replicas: 1}, nil},
		"these do not answer: 2":        {nodes(func(n []*adminv1.Member) { n[1].Reachable = false }), workJSON{Replicas: 1}, nil},
		"removing the old replicas":     {nodes(func([]*adminv1.Member) {}), workJSON{Partitions: 1}, removing},
		"waiting for node 3 to leave":   {nodes(func(n []*adminv1.Member) { n[2].Removing = true }), workJSON{}, nil},
		"waiting for other replicas th": {nodes(func([]*adminv1.Member) {}), workJSON{Leaderships: 1}, nil},
	} {
		var a advance
		a.set(x.now, x.left, x.moves)
		if _, text := a.look(); strings.Contains(text, want) {
			t.Errorf("it gives a reason at once: %q", text)
		}
		a.changed = a.changed.Add(-time.Minute)
		a.set(x.now, x.left, x.moves)
		if _, text := a.look(); !strings.Contains(text, want) {
			t.Errorf("%q lacks %q", text, want)
		}
	}
}

func TestUnequalShares(t *testing.T) {
	up := func(leads uint32) *adminv1.Member { return &adminv1.Member{Reachable: true, Leads: leads} }
	for want, nodes := range map[string][]*adminv1.Member{
		"": {up(4), up(3), {Drained: true}, {Reachable: true, Removing: true}},
		"node 4 does not answer, so it gets no replicas and leads nothing": {up(8), up(8), {Id: 4}},
		"the nodes lead between 55 and 79 partitions":                      {up(79), up(55), up(66)},
	} {
		if got := unequalShares(&adminv1.Cluster{Nodes: nodes}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
