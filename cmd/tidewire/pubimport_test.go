package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/text/problem"
)

// numberedLines returns the lines from 1 to n in a format.
func numberedLines(format string, n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, format+"\n", i+1)
	}
	return b.String()
}

// imports runs pub, which must succeed with these counts.
func (c *shell) imports(input, args string, records, duplicates, skipped int) {
	c.t.Helper()
	var got struct{ Records, Duplicates, Skipped int }
	out := c.typing(input).ok(strings.Fields("pub --json " + args)...)
	err := json.Unmarshal([]byte(out), &got)
	if err != nil || got.Records != records || got.Duplicates != duplicates || got.Skipped != skipped {
		c.t.Errorf("pub %s: %s", args, out)
	}
}

// hasLines fails unless the records of a filter are these lines, in any order.
func (c *shell) hasLines(filter, want string) {
	c.t.Helper()
	got := c.ok("sub", filter, "--no-follow", "--quiet")
	if !slices.Equal(slices.Sorted(strings.Lines(got)), slices.Sorted(strings.Lines(want))) {
		c.t.Errorf("%s has %d lines, want %d: %.200q", filter, strings.Count(got, "\n"), strings.Count(want, "\n"), got)
	}
}

func TestImportContinues(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for i, flags := range []string{"", "--key k", "--partition 1", "--spread", "--events --spread"} {
		name := fmt.Sprint("s", i)
		args := name + " --id night " + flags
		c.each("stream create " + name + " --partitions 2")
		c.imports(strings.TrimSpace(numberedLines("%d", 50)), args, 50, 0, 0)
		c.each("stream edit " + name + " --partitions 3 --yes")
		c.imports(numberedLines("%d", 80), args+" --header run=2", 80, 50, 50)
		c.imports(numberedLines("%d", 80), args, 80, 80, 80)
		c.typing(numberedLines("%d", 90)).fails(problem.ExitError, []string{"pub", name, "--id", "night", "--key", "other"}, "TW-6093")
		c.hasLines(name, numberedLines("%d", 80))
	}
	out := c.typing(numberedLines("%d", 80)).ok("pub", "s0", "--id", "night")
	if want := "80 records (80 stored before), nothing new to store; if they were purged"; !strings.HasPrefix(out, want) {
		t.Errorf("the summary is %q", out)
	}
	c.says("pub s2 x --partition 1 --id night-7", "was stored before")
	c.each("stream rm s0 --purge --yes=s0", "stream create s0")
	c.imports(numberedLines("%d", 80), "s0 --id night", 80, 0, 0)
}

func TestImportRefusesOtherInput(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.imports("a\nb\nc", "s --id night", 3, 0, 0)
	for input, want := range map[string]string{
		"x\nb\nc\nd\n": "line 1 differs",
		"a\nx\nc\nd\n": "lines 1-3 differ",
		"a\nb\n":       "has stored line 3, but this one ends before",
		"a\nb\ncd\n":   "`tail -n +3`",
	} {
		r := c.typing(input).run("pub", "s", "--id", "night")
		said := strings.Contains(r.err, "TW-6093") && strings.Contains(r.err, "nothing was stored") && strings.Contains(r.err, want)
		if r.code != problem.ExitError || r.out != "" || !said {
			t.Errorf("%q: %+v", input, r)
		}
	}
	c.hasLines("s", "a\nb\nc\n")
	c.imports("x\n", "s.other --id night", 1, 0, 0)
}

func TestImportOfJSONLines(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.each("stream create a --partitions 3", "stream create b --keep-latest 1 --partitions 2")
	input := numberedLines(`{"subject":"a.x","key":%[1]d,"value":"x%[1]d"}`+"\n\n"+
		`{"subject":"a.y","id":"own%[1]d","value":"y%[1]d"}`+"\n"+`{"subject":"b.z","key":%[1]d,"value":"z%[1]d"}`, 20)
	c.typing(input+"{\n").fails(problem.ExitError, strings.Fields("pub --from-json --id night"),
		"line 81 is not a record", "lines 1-80 are stored; run the same command again")
	c.imports(input+`{"subject":"a.y","id":"own1","value":"again"}`, "--from-json --id night", 61, 61, 60)
	// Its second line has the subject and the id of a stored line.
	other := `{"subject":"a.y","value":"new"}` + "\n\n\n\n" + `{"subject":"a.x","key":2,"value":"new"}`
	c.typing(other).fails(problem.ExitError, strings.Fields("pub --from-json --id night"), "TW-6093", "nothing was stored")
	c.hasLines("a.>", numberedLines("x%[1]d\ny%[1]d", 20))
	c.hasLines("b.>", numberedLines("z%d", 20))
}

// onlySubject lets clients publish one subject, and do all else.
type onlySubject string

func (s onlySubject) Authorize(id *broker.Identity, action broker.Action, resource []byte) error {
	if action == auth.Publish && string(resource) != string(s) {
		return broker.ErrDenied
	}
	return auth.AllowClients{}.Authorize(id, action, resource)
}

func startImportNode(t *testing.T, cfg broker.Config) *shell {
	cfg.Address = "127.0.0.1:0"
	cfg.DataDir = t.TempDir()
	n := sure(broker.Start(t.Context(), cfg))
	t.Cleanup(func() { clitest.StopNode(t, n) })
	c := newCLI(t, n)
	c.each("stream create s --partitions 3")
	return c
}

func TestImportAfterDeniedLine(t *testing.T) {
	c := startImportNode(t, broker.Config{Authorizer: onlySubject("s.mine")})
	args := strings.Fields("pub --from-json --id night")
	input := numberedLines(`{"subject":"s.mine","key":%[1]d,"value":"%[1]d"}`, 30)
	denied := strings.Replace(input, `"s.mine","key":5,`, `"s.yours","key":5,`, 1)
	c.typing(denied).fails(problem.ExitError, args, "not every line was stored", "lines 1-4 are stored; run the same command again")
	c.typing(input).ok(args...)
	c.imports(input, "--from-json --id night", 30, 30, 30)
	c.hasLines("s.>", numberedLines("%d", 30))
}

// Line 2 of both inputs has the same subject, and so the same id.
func TestImportWithAndWithoutSubject(t *testing.T) {
	c := startImportNode(t, broker.Config{})
	many := `{"subject":"s.b","value":"x"}` + "\n" + `{"subject":"s.a","value":"y"}`
	c.imports("a\nb\n", "s.a --id night", 2, 0, 0)
	c.typing(many).fails(problem.ExitError, strings.Fields("pub --from-json --id night"), "TW-6093", "nothing was stored")
	c.imports(many, "--from-json --id day", 2, 0, 0)
	c.typing("c\nd\n").fails(problem.ExitError, strings.Fields("pub s.a --id day"), "TW-6093", "nothing was stored")
	c.hasLines("s.>", "a\nb\nx\ny\n")
}

// tenant lets clients publish only s.a and s.b, and read only s.a.
type tenant struct{}

func (tenant) Authorize(id *broker.Identity, action broker.Action, resource []byte) error {
	subject := string(resource)
	if action == auth.Publish && subject != "s.a" && subject != "s.b" || action == auth.Read && subject != "s.a" {
		return broker.ErrDenied
	}
	return auth.AllowClients{}.Authorize(id, action, resource)
}

func TestImportWithoutClaim(t *testing.T) {
	c := startImportNode(t, broker.Config{Authorizer: tenant{}})
	many := `{"subject":"s.b","value":"x"}` + "\n" + `{"subject":"s.a","value":"y"}`
	c.imports(many, "--from-json --id day", 2, 0, 0)
	for range 2 { // no checkpoint covers the line
		c.typing("c\nd\n").fails(problem.ExitError, strings.Fields("pub s.a --id day"), "TW-6093", "line 2 differs")
	}
	c.imports("a\nb\n", "s.a --id night", 2, 0, 0)
	c.typing(many).fails(problem.ExitError, strings.Fields("pub --from-json --id night"), "TW-6093", "may belong", "line 2")
	c.hasLines("s.a", "y\nc\na\nb\n")
}

// The first runs store only ids, as 0.3.0 does.
func TestImportContinuesLinesWithIDs(t *testing.T) {
	c := startImportNode(t, broker.Config{})
	withIDs := `{"subject":"s","id":"ID-%[1]d","key":"%[1]d","value":"%[1]d"}`
	for _, id := range []string{"same", "other"} {
		c.typing(numberedLines(strings.Replace(withIDs, "ID", id, 1), 200)).ok("pub", "--from-json")
	}
	input := numberedLines(`{"subject":"s","key":"%[1]d","value":"%[1]d"}`, 300)
	c.imports(input, "--from-json --id same", 300, 200, 0)
	c.imports(input, "--from-json --id same", 300, 300, 300)
	other := strings.Replace(input, `"value":"2"`, `"value":"two"`, 1)
	c.typing(other).fails(problem.ExitError, strings.Fields("pub --from-json --id other"), "line 2 differs", "nothing was stored")
	c.hasLines("s", numberedLines("%d", 200)+numberedLines("%d", 300))
}

func TestImportHasOnlyIDsInOldFormat(t *testing.T) {
	c := startImportNode(t, broker.Config{MaxFormat: 21})
	if r := c.typing("a\nb\n").run("pub", "s", "--id", "night"); r.code != 0 || !strings.Contains(r.err, "does not remember imports") {
		t.Errorf("%+v", r)
	}
	c.imports("x\ny\nc\n", "s --id night", 3, 2, 0)
	c.typing("1\n{\n").fails(problem.ExitError, strings.Fields("pub s --events --id day"), "continue from line 2")
	c.hasLines("s", "a\nb\nc\n1\n")
}

func TestImportsAtTheSameTime(t *testing.T) {
	c := startImportNode(t, broker.Config{})
	input := numberedLines("%d", 3000)
	var runs sync.WaitGroup
	for range 3 {
		runs.Go(func() {
			if r := c.typing(input).run("pub", "s.same", "--id", "night", "--spread"); !strings.HasPrefix(r.out, "3,000 records") || r.code != 0 {
				t.Errorf("%+v", r)
			}
		})
	}
	inputs := []string{"head\n" + numberedLines("a%d", 500), "head\n" + numberedLines("b%d", 500)}
	var codes [2]int
	for i := range inputs {
		runs.Go(func() { codes[i] = c.typing(inputs[i]).run("pub", "s.other", "--id", "night").code })
	}
	runs.Wait()
	c.hasLines("s.same", input)
	if codes[0]+codes[1] != problem.ExitError {
		t.Fatalf("different inputs end with %v", codes)
	}
	c.hasLines("s.other", inputs[slices.Index(codes[:], 0)])
}

// piped starts pub on a pipe, and returns when its first line, "1", is stored. end writes the rest.
func (c *shell) piped(subject string) (end func(rest string) result) {
	in, lines := io.Pipe()
	slow := *c
	slow.in = in
	done := make(chan result)
	go func() {
		r := slow.run("pub", subject, "--id", "night")
		in.Close()
		done <- r
	}()
	fmt.Fprintln(lines, "1")
	c.ok("sub", subject, "--count", "1")
	return func(rest string) result {
		fmt.Fprint(lines, rest)
		lines.Close()
		return <-done
	}
}

func TestImportFromSlowPipe(t *testing.T) {
	c := startImportNode(t, broker.Config{})
	input := numberedLines("%d", 50)

	end := c.piped("s.overtaken")
	c.imports(input, "s.overtaken --id night", 50, 1, 1)
	if r := end(input[2:] + "51\n"); r.code != 0 || !strings.HasPrefix(r.out, "51 records (49 stored before)") {
		t.Errorf("%+v", r)
	}
	c.hasLines("s.overtaken", input+"51\n")

	end = c.piped("s.other")
	c.imports(input, "s.other --id night", 50, 1, 1)
	if r := end("x\n" + input[4:]); r.code != problem.ExitError || !strings.Contains(r.err, "TW-6093") {
		t.Errorf("%+v", r)
	}

	end = c.piped("s.anew")
	c.each("stream rm s --purge --yes=s", "stream create s")
	if r := end(input[2:]); r.code != problem.ExitError || strings.Contains(r.err, " are stored") || strings.Contains(r.err, " is stored") {
		t.Errorf("%+v", r)
	}
	c.typing(input).ok("pub", "s.anew", "--id", "night")
	c.hasLines("s.anew", input)
}
