package main

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// Consumers and queues from the first record to their removal, as it is printed.
func TestConsumers(t *testing.T) {
	node := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, node)
	age := regexp.MustCompile(`(SIZE +|the oldest )\d+s|("age_s": )[0-9.]+`)
	member := regexp.MustCompile(`\S+/\d+/[0-9a-f]{8}`)
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		out := age.ReplaceAllString(scrub(member.ReplaceAllString(r.out, "MEMBER")), "${1}${2}AGE")
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, out, scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	step("consumer ls")
	c.ok("stream", "create", "orders", "--partitions", "2")
	for i := range 5 {
		c.ok("pub", "orders.new", fmt.Sprint("order ", i))
	}
	step("sub orders.> --as billing --count 2 --quiet")
	step("sub orders.> --as billing --count 1 --quiet")
	step("sub orders.new --as billing --count 1")
	step("sub orders.> --queue billing --count 1")
	step("sub orders.> --queue workers --count 4 --quiet")
	step("sub orders.> --queue workers --as billing")
	step("sub orders.> --queue workers --last 2")
	step("consumer ls")
	step("consumer ls --names")
	cl, err := client.Connect(t.Context(), node.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	// A member begins when one partition has accepted it. So sub may have ended before the empty partition had the consumer.
	inBoth := func(name string) {
		waitFor(t, name+" in both partitions", func() bool { return strings.Contains(c.ok("consumer", "show", name, "--json"), `"partition": 1`) })
	}
	billing, err := cl.Consumer(t.Context(), "billing", "orders.>")
	if err != nil {
		t.Fatal(err)
	}
	inBoth("billing")
	if err := billing.Close(); err != nil {
		t.Error(err)
	}
	step("consumer show billing")
	q, err := cl.Queue(t.Context(), "workers", "orders.>", client.MaxDeliveries(3))
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range q.All(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		break // the program keeps the record
	}
	inBoth("workers")
	step("consumer show workers")
	if err := q.Close(); err != nil {
		t.Error(err)
	}
	step("sub orders.> --queue workers --count 1 --quiet") // this does not reset the number of deliveries
	step("consumer show workers -o json")
	step("consumer seek billing first --dry-run")
	step("consumer seek billing 1")
	step("consumer seek billing first")
	step("consumer seek billing first --yes")
	step("sub orders.> --as billing --count 1 --quiet")
	step("consumer seek billing next --yes -o yaml")
	step("consumer seek billing last")
	step("consumer seek nobody first")
	step("__complete consumer show b")
	step("consumer rm billing")
	step("consumer rm billing --yes")
	step("consumer rm billing --yes")
	step("consumer ls --names")
	clitest.Golden(t, "consumers.txt", story.String())
}

// An operator gives up one job of a queue. Then retention passes the queue, and the next reader is told.
func TestRejectAndLoss(t *testing.T) {
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, KeepInterval: 50 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer clitest.StopNode(t, n)
	c := newCLI(t, n)
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	for i := range 5 {
		c.ok("pub", "jobs.mail", fmt.Sprint("job ", i))
	}
	step("sub jobs.> --queue workers --count 1 --quiet")
	step("consumer reject workers 1 --dry-run")
	step("consumer reject workers 1")
	step("consumer reject workers 1 --yes")
	step("consumer reject workers 1 --yes")
	step("consumer reject workers one")
	step("sub jobs.> --queue workers --count 1 --quiet")
	c.ok("stream", "edit", "jobs", "--max-age", "1s", "--yes")
	waitFor(t, "retention", func() bool { return strings.Contains(c.ok("stream", "show", "jobs", "--json"), `"first_offset": 5`) })
	c.ok("stream", "edit", "jobs", "--max-age", "1h", "--yes")
	c.ok("pub", "jobs.mail", "job 5")
	step("sub jobs.> --queue workers --count 1 --quiet")
	step("consumer show workers")
	clitest.Golden(t, "reject.txt", story.String())
}

// brokenAfter is an output that fails after some writes.
type brokenAfter struct {
	clitest.Buffer
	writes int
}

func (b *brokenAfter) Write(p []byte) (int, error) {
	if b.writes--; b.writes < 0 {
		return 0, errors.New("the pipe is broken")
	}
	return b.Buffer.Write(p)
}

// A record counts as processed only when it was written to the output.
func TestSubSharedWritesFirst(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	for i := range 4 {
		c.ok("pub", "jobs.x", fmt.Sprint("job ", i))
	}
	for _, flag := range []string{"--as", "--queue"} {
		out := &brokenAfter{writes: 2}
		a := &cli.App{In: strings.NewReader(""), Out: out, Err: new(clitest.Buffer), Getenv: func(k string) string { return c.env[k] }, Environ: c.environ}
		if code := run(a, []string{"sub", "jobs.x", flag, "w" + flag[2:]}); code != problem.ExitError {
			t.Errorf("%s: exit code %d", flag, code)
		}
		if got := out.String() + c.ok("sub", "jobs.x", flag, "w"+flag[2:], "--count", "2", "--quiet"); got != "job 0\njob 1\njob 2\njob 3\n" {
			t.Errorf("%s: %q", flag, got)
		}
	}
}

func TestConsumerPause(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	for _, step := range [][2]string{
		{"pub orders a", ""}, {"pub orders b", ""}, {"sub orders --as billing --count 1", "a"},
		{"consumer pause biling", "there is no consumer biling"},
		{"consumer pause billing --for 0s", "is not a duration above 0"},
		{"consumer pause billing --for=", "is not a duration above 0"},
		{"consumer resume billing", "consumer billing is not paused"},
		{"consumer pause billing", "consumer billing is paused until it is resumed"},
		{"consumer ls", "0 (paused)"},
		{"top consumers", "0 (paused)"},
		{"consumer show billing --json", `"paused": true`},
		{"consumer pause billing --for 2d --json", `"paused_until": "`},
		{"consumer resume billing", "consumer billing is resumed"},
		{"sub orders --as billing --count 1 --quiet", "b\n"},
	} {
		if r := c.run(strings.Fields(step[0])...); !strings.Contains(r.out+r.err, step[1]) {
			t.Fatalf("%s: %s%s\nwant %q", step[0], r.out, r.err, step[1])
		}
	}
}
