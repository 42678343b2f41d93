package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// Dead letters from their arrival until they are redriven, as it is printed.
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
	step("consumer failed workers --count 3")
	step("consumer redrive workers --dry-run")
	step("consumer redrive workers")
	step("consumer redrive workers --reason file --yes")
	step("consumer redrive workers --subject jobs.kind0 --count 1 --yes --json")
	step("consumer redrive workers --yes")
	step("consumer redrive workers --yes")
	step("consumer redrive workers --subject jobs..x")
	step("consumer redrive nobody")
	step("sub jobs.> --queue workers --quiet --count 5")
	step("consumer ls --names")
	clitest.Golden(t, "redrive.txt", story.String())
}

// Failed jobs, and letters whose records are gone, as they are printed.
func TestConsumerFailedJobs(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.ok("stream", "create", "dead")
	for i, key := range []string{"anna", "ben", "carl\x1b[2J", "dora"} {
		c.ok("pub", "jobs.mail", fmt.Sprint("job ", i), "--key", key)
	}
	c.ok("consumer", "create", "workers", "--queue", "--filter", "jobs.>")
	c.ok("consumer", "create", "billing", "--filter", "jobs.>")
	for offset, reason := range []string{"timeout", "timeout", "no\nsuch customer"} {
		c.ok("consumer", "reject", "workers", fmt.Sprint(offset), "--reason", reason, "--yes")
	}
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("consumer failed workers")
	step("consumer failed workers --key ben --json")
	step("consumer failed billing")
	step("consumer discard workers --key=")
	step("consumer discard workers --offset= --yes")
	step("consumer discard workers --key anna --key ben --yes")
	step("consumer discard workers --stream other")
	step("pub jobs.mail job --id=")
	asked := c.typing("n\n")
	asked.typed = true
	if got := asked.run("consumer", "rm", "workers"); !strings.Contains(got.err, "1 record and 3 failed jobs") {
		t.Errorf("consumer rm: %s", got.err)
	}
	step("consumer redrive workers --key ben --yes")
	step("consumer discard workers --offset 2 --yes")
	step("consumer failed workers --all")
	step("consumer edit workers --discard-failed --yes")
	step("consumer edit workers --discard-failed=false --dead-letter dead.jobs --yes")
	step("consumer reject workers 3 --yes")
	if got := c.ok("consumer", "show", "workers"); !strings.Contains(got, "1; see tidewire consumer failed workers") ||
		!strings.Contains(got, "1 in dead.jobs;") {
		t.Errorf("consumer show:\n%s", got)
	}
	c.ok("stream", "purge", "jobs", "--key", "dora", "--yes")
	step("consumer redrive workers --dry-run")
	step("consumer redrive workers --yes")
	step("consumer redrive workers --republish --yes")
	step("consumer edit workers --dead-letter dead.other")
	clitest.Golden(t, "failedjobs.txt", story.String())
}

// What a queue does with failed jobs survives export and apply, and the jobs a backup. Why and MCP show them.
func TestFailedJobsInOtherCommands(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.ok("stream", "create", "dead")
	c.ok("pub", "jobs.mail", "job", "--key", "anna")
	c.ok("consumer", "create", "workers", "--queue", "--filter", "jobs.>")
	c.ok("consumer", "create", "mail", "--queue", "--filter", "jobs.>", "--dead-letter", "dead.mail")
	for _, queue := range []string{"workers", "mail"} {
		c.ok("consumer", "reject", queue, "0", "--reason", "timeout", "--yes")
	}
	c.ok("consumer", "redrive", "mail", "--yes")
	c.ok("consumer", "reject", "mail", "0", "--yes") // the tracking queue has lag
	if got := c.run("why").out; !strings.Contains(got, "Queue workers has 1 failed job") || strings.Contains(got, "mail.redrive") {
		t.Errorf("why:\n%s", got)
	}
	c.assistant().ok("consumers", `{"name":"workers","failed":true,"key":"anna"}`, `"reason":"timeout"`)

	c.ok("consumer", "edit", "workers", "--discard-failed", "--yes")
	file := filepath.Join(t.TempDir(), "cluster.yaml")
	if err := os.WriteFile(file, []byte(c.ok("export")), 0o600); err != nil {
		t.Fatal(err)
	}
	c.ok("consumer", "edit", "workers", "--discard-failed=false", "--yes")
	c.ok("apply", "-f", file, "--yes")

	repository := t.TempDir()
	c.ok("backup", "create", repository)
	restored := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	restored.ok("backup", "restore", repository)
	if got := restored.ok("consumer", "failed", "workers", "--key", "anna"); !strings.Contains(got, "timeout") {
		t.Errorf("after the restore:\n%s", got)
	}
	if got := restored.ok("export"); !strings.Contains(got, "discard_failed: true") {
		t.Errorf("after the restore:\n%s", got)
	}
	if got := restored.ok("consumer", "redrive", "mail", "--yes"); got != "1 dead letter was redriven\n" {
		t.Errorf("the redrive after the restore: %s", got)
	}
}
