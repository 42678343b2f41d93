//go:build !race

package main

import (
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestApplyAddsFilterWhileMemberRuns(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	c := newCLI(t, n)
	c.typing("streams: {a: , b: , c: }\nconsumers: {billing: [{filter: a.x, expire: 1d}, {filter: c.x}]}").ok(applying()...)
	cl, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	member, err := cl.Consumer(t.Context(), "billing", "a.x", client.ManualCommit())
	if err != nil {
		t.Fatal(err)
	}
	getsNext := func(subject string) {
		t.Helper()
		c.ok("pub", subject, "an order")
		for rec, err := range member.All(t.Context()) {
			if err != nil || rec.Subject != subject {
				t.Fatalf("the member gets %q, %v; want %s", rec.Subject, err, subject)
			}
			break
		}
		if err := member.CommitAll(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	getsNext("a.x")
	c.ok("pub", "b.x", "before the filter")
	const more = "consumers: {billing: [{filter: [a.x, a.y, b.x], from: next}, {filter: c.x}]}"
	c.typing(more).ok(applying()...)
	getsNext("a.y")
	if got := c.ok("consumer", "show", "billing", "-o", "yaml"); !strings.Contains(got, "\n  records: 1\n") {
		t.Errorf("want the record of b as the lag:\n%s", got)
	}
	if got := c.typing(more).ok(applying("--prune")...); got != "nothing to change\n" {
		t.Errorf("a second run: %s", got)
	}
	c.typing("consumers: {billing: {filter: [a.x, a.y, b.x, c.x]}}").fails(problem.ExitError, applying(), "nothing was changed", "2 consumers")
}

func TestApplyToConsumerWithoutStream(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	const file = "streams: {a: , b: }\nconsumers: {billing: [{filter: a.x}, {filter: b.x}], mail: {filter: b.y, expire: 1d}}"
	c.typing(file).ok(applying()...)
	c.ok("stream", "rm", "b", "--yes")
	exported := c.run("export")
	if strings.Contains(exported.out, "mail") || !strings.Contains(exported.err, "consumer mail is left out: it has no stream") {
		t.Errorf("%+v", exported)
	}
	if r := c.typing(exported.out).run(applying("--prune")...); r.out != "nothing to change\n" || !strings.Contains(r.err, "it has no stream") {
		t.Errorf("%+v", r)
	}
	if got := c.typing(strings.Replace(file, "1d", "2d", 1)).ok(applying("--yes")...); !strings.Contains(got, "expire: 1d → 2d\nmade 2 changes") {
		t.Errorf("the stream returns:\n%s", got)
	}

	// Pruning a stream leaves no such consumer.
	c.typing(strings.Replace(file, ", b: ", "", 1)).fails(problem.ExitError, applying("--prune", "--yes"), "reads b.x, but no stream")
	c.typing(exported.out).ok(applying("--prune", "--yes")...)
	if r := c.run("export"); r.out != exported.out || r.err != "" {
		t.Errorf("%+v", r)
	}
}
