package main

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

func TestConsumerCreateAndEdit(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	for _, subject := range []string{"orders.new", "orders.paid", "orders.new", "orders.paid", "orders.paid", "refunds.x", "dead.x"} {
		c.ok("pub", subject, "a record of "+subject)
	}
	step("consumer create billing")
	step("consumer create billing --filter nothing.x")
	step("consumer create billing --filter orders.> --ack-wait 1m")
	step("consumer create billing --filter orders.> --from 7")
	step("consumer create billing --filter orders.> --filter refunds.>")
	step("consumer create billing --filter refunds.> --filter orders.> --json")
	step("consumer create billing --filter orders.new")
	step("consumer create billing --queue --filter orders.> --filter refunds.>")
	step("consumer edit billing")
	step("consumer edit nobody --expire 1d")
	step("consumer edit billing --remove-filter orders.new")
	step("consumer edit billing --remove-filter orders.> --remove-filter refunds.>")
	step("consumer edit billing --filter nothing.x --dry-run")
	step("consumer edit billing --filter orders.new --dry-run")
	step("consumer edit billing --remove-filter refunds.> --yes")
	step("sub orders.> --as billing --count 2 --quiet")
	step("consumer edit billing --filter orders.new --dry-run --json")
	step("consumer edit billing --filter orders.new")
	step("consumer edit billing --filter orders.new --yes")
	step("consumer edit billing --filter orders.new")
	step("consumer edit billing --add-filter refunds.>")
	step("sub orders.new refunds.> --as billing --count 2 --quiet --exec true")
	step("consumer edit billing --max-deliveries 3")

	step("consumer create workers --queue --filter orders.> --from next --ack-wait 1m --backoff 1s,1m --max-deliveries 5 --dead-letter dead.x")
	step("consumer edit workers --ack-wait none --backoff 5s")
	step("consumer edit workers --ack-wait -1s")
	step("consumer edit workers --ack-wait 5")
	step("consumer edit workers --dead-letter none --expire 7d")
	step("consumer edit workers --dead-letter none --max-deliveries none --yes")
	step("export")
	if left := c.unprocessed("billing") + c.unprocessed("workers"); left != 0 {
		t.Errorf("%d records are left", left)
	}
	clitest.Golden(t, "consumeredit.txt", story.String())
}

// After a rollback, the first member lacks two filters. The command keeps the one whose records can wait.
func TestRefusedJoinNamesTheCommand(t *testing.T) {
	t.Parallel()
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("pub", "orders.paid", "unread")
	c.ok("pub", "refunds.new", "waits")
	c.ok("consumer", "create", "billing", "--filter", "orders.new", "--filter", "orders.paid", "--filter", "refunds.new")
	cl, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	_, err = cl.Consumer(t.Context(), "billing", "orders.new")
	command := regexp.MustCompile("`tidewire (.*)`").FindStringSubmatch(fmt.Sprint(err))
	if !errors.Is(err, client.ErrConsumerExists) || command == nil {
		t.Fatalf("the join gets %v", err)
	}
	if r := c.run(append(strings.Fields(command[1]), "--yes")...); r.code != 0 || !strings.Contains(r.err, "skips 1 unprocessed record") {
		t.Fatalf("%+v", r)
	}
	if _, err := cl.Consumer(t.Context(), "billing", "orders.new"); err != nil {
		t.Error(err)
	}
}
