package main

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Records are erased by subject, key, offset and time, as it is printed.
func TestEraseRecords(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	var story strings.Builder
	step := func(args string) {
		r := c.run(strings.Fields(args)...)
		fmt.Fprintf(&story, "$ tidewire %s\n%s%s", args, scrub(r.out), scrub(r.err))
		if r.code != 0 {
			fmt.Fprintf(&story, "exit code %d\n", r.code)
		}
	}
	c.ok("stream", "create", "users", "--subject", "users.>")
	for i := range 6 {
		c.ok("pub", fmt.Sprintf("users.%d.mail", i%3), fmt.Sprint("record-", i), "--key", fmt.Sprint("key-", i%2))
	}
	step("stream purge users --subject users.1.> --dry-run")
	step("stream purge users --subject users.1.>")
	step("stream purge users --subject users.1.> --yes")
	step("sub users.> --no-follow --quiet")
	step("stream purge users --key key-0 --subject users.*.mail --yes -o json")
	step("stream purge users --key key-0 --yes")
	step("sub users.> --no-follow --quiet")
	step("stream purge users --before 4 --yes")
	step("stream purge users --before 2020-01-01T00:00:00Z --yes")
	step("sub users.> --no-follow --quiet")
	step("stream purge users --before next --yes")
	step("sub users.> --no-follow --quiet")
	step("stream purge users --subject orders.>")
	step("stream purge users --subject a..b")
	step("stream purge users --before 7 --yes")
	step("stream purge users --before first")
	step("stream purge users --before soon")
	step("stream purge users --key=")
	step("stream purge users --partition 1 --key k")
	step("stream purge users --dry-run")
	step("stream purge --id 1 --key k")
	step("stream purge nobody --key k")
	step("__complete stream purge --key k u")
	clitest.Golden(t, "erase.txt", story.String())
}

// Ctrl-C ends the wait for an erasure, not the erasure, and the command says so.
func TestEraseInterrupted(t *testing.T) {
	start := func(join string) *broker.Node {
		n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Secret: strings.Repeat("s", broker.MinSecret), Join: join})
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	n := start("")
	defer clitest.StopNode(t, n)
	defer clitest.StopNode(t, start(n.Addr().String()))
	down := start(n.Addr().String())
	c := newCLI(t, n)
	c.ok("cluster", "status", "--wait", "30s")
	c.ok("stream", "create", "users")
	c.ok("pub", "users", "Ada", "--key", "4711")
	clitest.StopNode(t, down) // so the erasure cannot end
	conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	begun := func() {
		for {
			got, err := adminv1.NewStreamServiceClient(conn).ListErasures(t.Context(), &adminv1.ListErasuresRequest{Name: "users"})
			if err != nil {
				t.Fatal(err)
			}
			if len(got.Erasures) > 0 {
				return
			}
		}
	}
	code, said := interrupted(t, nil, begun, "stream", "purge", "users", "--key", "4711", "--yes", "--server", n.Addr().String())
	if code != problem.ExitInterrupted || !strings.Contains(said, "the nodes continue erasing") {
		t.Errorf("exit code %d: %s", code, said)
	}
}
