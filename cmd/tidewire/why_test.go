package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/forecast"
	"github.com/tidewire/tidewire/internal/testing/deaf"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// why runs the command. On a busy machine it also finds a slow disk, so tests look only for the findings that they have caused.
func (c *shell) why(args ...string) (r diagnose.Report) {
	c.t.Helper()
	if err := json.Unmarshal([]byte(c.ok(append([]string{"why", "-o", "json", "--timeout", "1m"}, args...)...)), &r); err != nil {
		c.t.Fatal(err)
	}
	return r
}

func find(r diagnose.Report, kind, about string) *diagnose.Finding {
	if i := slices.IndexFunc(r.Findings, func(f diagnose.Finding) bool { return f.Kind == kind && f.About == about }); i >= 0 {
		return &r.Findings[i]
	}
	return nil
}

// A node has a consumer without a program and a stream without subscribers.
func TestWhyReaders(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	for _, subject := range []string{"orders.new", "orders.new", "clicks.home"} {
		c.ok("pub", subject, "x")
	}
	c.ok("sub", "orders.>", "--as", "billing", "--count", "1")
	waitFor(t, "the end of the consumer's program", func() bool { return find(c.why(), "consumer-absent", "consumer billing") != nil })
	for _, args := range [][]string{{"billing"}, {"consumer", "billing"}, {"orders"}, {"orders.new"}, {"*.new"}} {
		if r := c.why(args...); r.OK || find(r, "consumer-absent", "consumer billing") == nil || find(r, "stream-unread", "stream orders") != nil {
			t.Errorf("why %v: %+v", args, r)
		}
	}
	var top topJSON
	if err := json.Unmarshal([]byte(c.ok("top", "--once", "-o", "json", "--sort", "name")), &top); err != nil {
		t.Fatal(err)
	}
	if len(top.Streams) != 2 || top.Streams[1].Records != 2 || top.Streams[1].Consumers != 1 || top.Consumers[0].Left != 1 ||
		!slices.Equal(top.Consumers[0].Trouble, []string{"consumer-absent"}) || !top.Nodes[0].Reachable {
		t.Errorf("top: %+v", top)
	}
	if got := c.ok("top", "consumers"); !strings.Contains(got, "\nbilling ") || strings.Contains(got, "\x1b") || strings.Contains(got, "NODE") {
		t.Errorf("top without a terminal:\n%s", got)
	}

	if text := find(c.why(), "consumer-absent", "consumer billing").Text(); strings.Contains(text, "consumer rm") {
		t.Errorf("a member has just left, but why says: %s", text)
	}
	f := find(c.why(), "stream-unread", "stream clicks")
	if f == nil {
		t.Fatal("why does not find the unread stream")
	}
	c.ok(strings.Fields(strings.ReplaceAll(f.Do[0].Command, "'", ""))[1:]...)
	if find(c.why(), f.Kind, f.About) != nil {
		t.Errorf("the finding stays after %s", f.Do[0].Command)
	}
}

// A program takes a record and hangs. Its name has escapes, which no command passes on to the terminal.
func TestWhyStuckProgram(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("pub", "orders.new", "x")
	cl, err := client.Connect(t.Context(), n.Addr().String(), client.WithName("bill\x1b[2J\u009bing"))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	if _, err := cl.Consumer(t.Context(), "billing", "orders.>", client.MoreFilters("another.>"), client.FromFirst()); err != nil {
		t.Fatal(err)
	}
	a := &cli.App{Getenv: func(k string) string { return c.env[k] }, Err: new(clitest.Buffer)}
	cn := a.Connection(versionCommand(a))
	var s *diagnose.Snapshot
	waitFor(t, "an owner", func() bool {
		got, _, err := cli.Diagnose(t.Context(), cn, cli.Examining(&adminv1.ExamineRequest{WithState: true}))
		s = diagnose.NewSnapshot(sure(got, err).State)
		return len(s.Consumers) == 1 && s.Consumers[0].MostIdle.GetOwner() != ""
	})
	s.Consumers[0].MostIdle.Idle.Seconds = 45 // the broker's tests show that it counts this time
	f := find(*s.Why(diagnose.Target{}), "consumer-stuck", "consumer billing")
	if f == nil || !strings.Contains(f.What, "in orders/0 for 45s") || !strings.Contains(f.Why, `bill\x1b[2J\u009bing`) {
		t.Fatalf("why finds %+v", f)
	}
	c.ok("pub", "orders.new", "y")
	if read, _ := parseOffer(t, f.Do[1].Command, ""); read[1] != "orders.>" || c.ok(read...) != "x\n" {
		t.Errorf("%v does not print the record", read)
	}
	if got := c.ok("consumer", "show", "billing") + c.ok("consumer", "ls", "-o", "wide"); strings.ContainsAny(got, "\x1b\u009b") {
		t.Errorf("the name reaches the terminal: %q", got)
	}
}

// A node has stored so much for ten days that its disk is full in half a day.
func TestWhyDiskFills(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, true)
	c := newCLI(t, n)
	c.ok("pub", "orders.new", "x")
	var node nodeJSON
	if err := json.Unmarshal([]byte(c.ok("node", "show", "-o", "json")), &node); err != nil {
		t.Fatal(err)
	}
	clitest.StopNode(t, n)
	root, err := os.OpenRoot(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	now, rate := time.Now(), float64(node.Disk.Free)/(12*3600)
	history, err := forecast.Open(root, "forecast/streams", 10, now.AddDate(0, 0, -10))
	for at := now.AddDate(0, 0, -10); err == nil && !at.After(now); at = at.Add(forecast.Step) {
		err = history.Add(at, map[string]float64{"disk": rate, "stream/1": rate})
		if next := at.Add(forecast.Step); err == nil && (next.Unix()/86400 != at.Unix()/86400 || next.After(now)) {
			err = history.Save()
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	c = newCLI(t, clitest.StartNode(t, dir, true))
	var f *diagnose.Finding
	waitFor(t, "the forecast", func() bool {
		f = find(c.why(), "disk-filling", "node 1")
		return f != nil
	})
	if !strings.Contains(f.Why, "Stream orders grows most") || !slices.ContainsFunc(f.Do, func(r diagnose.Remedy) bool { return strings.HasPrefix(r.Command, "tidewire stream edit orders ") }) {
		t.Errorf("why finds %+v", f)
	}
}

func TestWhyDiskFull(t *testing.T) {
	n, err := broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), MinFree: 1 << 60})
	if err != nil {
		t.Fatal(err)
	}
	defer clitest.StopNode(t, n)
	if r := newCLI(t, n).why(n.Addr().String()); r.OK || r.About != "node 1" || find(r, "disk-full", "node 1") == nil {
		t.Errorf("why says %+v", r)
	}
}

func TestWhyNames(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("pub", "jobs.a", "x")
	c.ok("sub", "jobs.>", "--queue", "jobs", "--count", "1")
	c.ok("stream", "create", "orders")
	c.ok("stream", "create", "old")
	c.ok("stream", "rm", "old", "--yes")
	for args, want := range map[string][2]string{
		"orders":        {"stream orders", "stream-quiet"},
		"stream jobs":   {"stream jobs", "stream-unlimited"},
		"consumer jobs": {"consumer jobs", "consumer-caught-up"},
		"old":           {"stream old", "stream-deleted"},
		"ordres.new":    {"subject ordres.new", "subject-uncaptured"},
		"subject x":     {"subject x", "subject-uncaptured"},
	} {
		if r := c.why(strings.Fields(args)...); r.About != want[0] || find(r, want[1], want[0]) == nil {
			t.Errorf("why %s: %+v", args, r)
		}
	}
	c.fails(problem.ExitUsage, []string{"why", "jobs"}, "TW-6043", `"jobs" is a stream and a consumer`, "tidewire why stream jobs, or tidewire why consumer jobs")
	c.fails(problem.ExitError, []string{"why", "ordres"}, "TW-6042", "did you mean tidewire why orders?")
	c.fails(problem.ExitError, []string{"why", "node", "orders"}, `there is no node "orders"`)
	c.fails(problem.ExitError, []string{"why", "a\x1b[2J.b"}, `"a\x1b[2J.b"`)
	c.fails(problem.ExitUsage, []string{"why", "topic", "orders"}, `the kind "topic" is none of`)
	c.fails(problem.ExitUsage, []string{"why", "subject", "a..b"}, "empty token")
	c.fails(problem.ExitUsage, []string{"top", "topics"}, `"topics" is none of streams, consumers, nodes`)
	c.fails(problem.ExitUsage, []string{"top", "--interval", "1ms"}, "is below 500ms")

	gone := deaf.Address(t)
	c.fails(problem.ExitError, []string{"why", "--server", gone}, "TW-5001", "ask another one with --server")
	servers := fmt.Sprintf("%s,%s", gone, n.Addr())
	r := c.why("old", "--server", servers)
	if f := find(r, "stream-deleted", "stream old"); r.OK || f == nil || !strings.HasSuffix(f.Do[0].Command, " --server "+servers) {
		t.Errorf("with --server: %+v", r)
	}

	for args, want := range map[string]string{"": "subject\njobs\tstream\norders\tstream\nold\tstream\njobs\tconsumer\n1\tnode\n:4\n", "node": "1\tnode\n:4\n", "subject": "orders.>\n:4\n"} {
		words := append(strings.Fields("__complete why "+args), "")
		waitFor(t, "the completion of why "+args, func() bool { return strings.HasSuffix(c.ok(words...), want) }) // it gives up on a busy machine
	}
}

// placeholder matches a value that the user chooses.
var placeholder = regexp.MustCompile(`\b(N|NAME|SIZE|DURATION|WHERE|FILTER|SUBJECT)\b`)

// parseOffer returns the arguments of a command that a finding offers, with --yes if it takes that, and its form: the
// command and the names of its flags.
func parseOffer(t *testing.T, line, value string) (args []string, form string) {
	t.Helper()
	args = strings.Fields(strings.ReplaceAll(placeholder.ReplaceAllStringFunc(line, func(name string) string {
		return cmp.Or(value, map[string]string{"N": "5", "SIZE": "1GiB"}[name], "1h")
	}), "'", ""))[1:]
	c, rest, err := rootCommand(&cli.App{Getenv: func(string) string { return "" }}).Find(args)
	if err == nil {
		err = cmp.Or(c.ParseFlags(rest), c.ValidateArgs(c.Flags().Args()))
	}
	if err != nil || c.HasSubCommands() && c.Name() != "explain" && c.Name() != "mirror" {
		t.Fatalf("%s is no command: %v", line, err)
	}
	if form = strings.TrimPrefix(c.CommandPath(), "tidewire "); form == "autopilot" {
		form = strings.Join(args, " ")
	}
	c.Flags().Visit(func(f *pflag.Flag) { form += " --" + f.Name })
	if c.Flags().Lookup("yes") != nil {
		args = append(args, "--yes")
	}
	return args, form
}
