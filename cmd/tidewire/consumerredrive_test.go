package main

import (
	"fmt"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// Dead letters from their arrival until they are published again, as it is printed.
func TestConsumerRedrive(t *testing.T) {
	node := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, node)
	c.ok("stream", "create", "dead")
	for i := range 5 {
		c.ok("pub", fmt.Sprintf("jobs.kind%d", i%2), fmt.Sprint("job ", i))
	}
	cl, err := client.Connect(t.Context(), node.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	q, err := cl.Queue(t.Context(), "workers", "jobs.>", client.DeadLetter("dead.jobs"))
	if err != nil {
		t.Fatal(err)
	}
	rejected := 0
	for d, err := range q.All(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		d.Reject([]string{"timeout", "no such file"}[d.Offset%2])
		if rejected++; rejected == 5 {
			break
		}
	}
	if err := q.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.ok("sub", "dead.>", "--from", "first", "--count", "5") // until all of them have arrived
	if err := q.Close(); err != nil {
		t.Fatal(err)
	}
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("consumer redrive workers --dry-run")
	step("consumer redrive workers")
	step("consumer redrive workers --reason file --yes")
	step("consumer redrive workers --subject jobs.kind0 --count 1 --yes --json")
	step("consumer redrive workers --yes")
	step("consumer redrive workers --yes")
	step("consumer redrive workers --subject jobs..x")
	step("consumer redrive nobody")
	step("sub jobs.> --last 5 --quiet --count 5")
	step("consumer ls --names")
	clitest.Golden(t, "redrive.txt", story.String())
}
