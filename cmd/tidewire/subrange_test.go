package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestSubUntilOffset(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("stream", "create", "s", "--partitions", "8")
	c.ok("pub", "other", "x")
	pub := func(subject, value string, more ...string) {
		c.ok(append([]string{"pub", subject, value, "--key", "123456789"}, more...)...) // in partition 3
	}
	for i, subject := range []string{"s.a", "s.b", "s.erased", "s.a"} {
		pub(subject, fmt.Sprint(i))
	}
	pub("s.a", "4", "--ttl", "1ms")
	c.ok("stream", "purge", "s", "--subject", "s.erased", "--yes")
	waitFor(t, "the record expires", func() bool { return c.ok("sub", "s.>", "--no-follow") == "0\n1\n3\n" })
	for args, want := range map[string]string{
		"> --partition s/3 --from 1 --until 1":     "1",
		"s.> --partition 3 --until 0":              "0",
		"s.a --partition 3 --until 1":              "0",
		"s.> --partition 3 --from 2 --until 2":     "",
		"s.> --partition 3 --until 4":              "013",
		"s.> --partition 3 --until 99 --no-follow": "013",
		"s.> --partition 3 --last 2 --count 2":     "13",
		"s.> --partition 2 --no-follow":            "",
		"other --until 0":                          "x",
	} {
		if got := c.ok(strings.Fields("sub --format %v " + args)...); got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
	for args, want := range map[string]string{
		"s.> --until 1":           "choose one with --partition",
		"> --partition 0":         "selects several streams",
		"s.> --partition 8":       "has 8 partitions",
		"s.> --partition other/0": "no stream other",
		"a,b --until 0":           "one subject, with its comma",
		"s.> --partition 3 --from 2 --until 2 --count 1": "fewer records",
	} {
		c.fails(problem.ExitError, strings.Fields("sub "+args), want)
	}
	for args, want := range map[string]string{
		"--from 2 --until 1":          "is before --from",
		"--from 1h --until 2h":        "is before --from",
		"--from next --until 10m":     "+10m means from now",
		"--until=":                    "--until",
		"--until last":                "--no-follow ends",
		"--until 20260102":            "--until 20260102 looks like a date",
		"--until 1 --last 1":          "excludes --until",
		"--partition 1 --as g":        "excludes --partition",
		"--partition 1,2":             "is not one partition",
		"--partition 1 --partition 2": "second value",
	} {
		c.fails(problem.ExitUsage, strings.Fields("sub s "+args), want)
	}

	p := spawn(t, "", "sub", "s.b", "--partition", "3", "--until", "6", "--server", n.Addr().String())
	got := p.line()
	pub("s.b", "5")
	pub("s.a", "6") // the last offset does not match
	if got += " " + p.line(); !slices.Equal(strings.Fields(got), []string{"1", "5"}) {
		t.Errorf("got %q", got)
	}
	p.ends(0, "waiting for offset 6")

	p = spawn(t, "", "sub", ">", "--partition", "s/3", "--server", n.Addr().String())
	p.line()
	c.ok("stream", "rm", "s", "--yes")
	p.ends(problem.ExitError, "stream s was deleted")
}

func TestSubUntilTime(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("stream", "create", "s", "--partitions", "100")
	c.ok("pub", "s.a", "1", "--key", "k")
	c.ok("pub", "s.a", "2", "--key", "123456789") // in partition 55
	cl, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	page, err := cl.Fetch(t.Context(), "s", 55)
	if err != nil {
		t.Fatal(err)
	}
	stored := page.Records[len(page.Records)-1].Stored()
	waitFor(t, "the next millisecond", func() bool { return time.Since(stored) > time.Millisecond })
	c.ok("pub", "s.a", "3", "--key", "123456789")
	c.ok("pub", "s.b", "4", "--key", "k")
	second := stored.Format(time.RFC3339Nano)
	for _, x := range [][2]string{{second, "12"}, {second + " --no-follow", "12"}, {second + " --partition 55", "2"}, {"1h", ""},
		{"+1ms", "123"}, {"+1ms --partition 55", "23"}, {"+1h --no-follow", "123"}} {
		got := []byte(c.ok(strings.Fields("sub s.a --format %v --until " + x[0])...))
		if slices.Sort(got); string(got) != x[1] {
			t.Errorf("--until %s: got %q, want %q", x[0], got, x[1])
		}
	}
}

func TestSubNotes(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	conn, err := grpc.NewClient(n.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	half := &adminv1.CreateStreamRequest{Stream: &adminv1.Stream{Name: "s", Restoring: true}}
	if _, err := adminv1.NewStreamServiceClient(conn).CreateStream(t.Context(), half); err != nil {
		t.Fatal(err)
	}
	newCLI(t, n).fails(0, []string{"sub", "s", "--no-follow", "--zone", "mars"}, "no node is in zone mars", "the restore of stream s is not complete")
}
