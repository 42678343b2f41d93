package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

// Everything that may stand in a record comes back as it was.
func TestBytesComeBack(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	lines := []string{"", " ", "\r", "\x00\x01", "\xff\xfe", "grün €", strings.Repeat("x", 900_000), `{"a":"b"}`, "\t"}
	in := strings.Join(lines, "\n") + "\n"
	if got := c.typing(in).ok("pub", "bytes", "-", "--quiet", "--compress", "--batch-bytes", "64KiB"); got != "" {
		t.Errorf("--quiet says %q", got)
	}
	if got := c.ok("sub", "bytes", "--count", strconv.Itoa(len(lines))); got != in {
		t.Errorf("%d bytes came back, %d were published", len(got), len(in))
	}
	out := c.ok("sub", "bytes", "--count", strconv.Itoa(len(lines)), "--json")
	for i, line := range strings.Split(strings.TrimSpace(out), "\n") {
		var r struct {
			Offset          int
			Value, Encoding string
		}
		if err := json.Unmarshal([]byte(line), &r); err != nil || r.Offset != i {
			t.Fatalf("%.100q: offset %d, %v", line, r.Offset, err)
		}
		want := lines[i]
		switch r.Encoding {
		case "utf8":
		case "base64":
			var raw []byte
			if err := json.Unmarshal([]byte(strconv.Quote(r.Value)), &raw); err != nil {
				t.Fatal(err)
			}
			r.Value = string(raw)
		default:
			t.Errorf("encoding is %q", r.Encoding)
		}
		if r.Value != want {
			t.Errorf("record %d came back as %.40q, was %.40q", i, r.Value, want)
		}
	}
}

// Text that begins with a byte-order mark is stored in UTF-8; all else comes back to the byte, but for a last line that does not end.
func TestPubText(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	for i, x := range []struct{ in, out, note string }{
		{"\xff\xfeo\x00r\x00\n\x00\xac\x20\n\x00", "or\n€\n", ""},
		{"\xff\xfea\x00\n\x00b", "a\n\uFFFD\n", ""},
		{"\xfe\xff\x00a\x00\r\x00\n", "a\r\n", "the lines end in CR LF"},
		{"\uFEFF{\"id\": 1}\n\uFEFF\n", "{\"id\": 1}\n\uFEFF\n", ""},
		{"id,name\r\n1,Ana\r\n", "id,name\r\n1,Ana\r\n", "the lines end in CR LF"},
		{"id,name\r1,Ana\r", "id,name\r1,Ana\r\n", "only LF ends a record"},
		{"id,name\r1,Ana", "id,name\r1,Ana\n", "only LF ends a record"},
		{"a\n\xff\xfe\x00\n\xff\n", "a\n\xff\xfe\x00\n\xff\n", "line 2 is not text in UTF-8"},
		{"\x89PNG\r\n\x1a\n\x00", "\x89PNG\r\n\x1a\n\x00\n", "--whole stores a file as one record"},
	} {
		subject := fmt.Sprintf("s%d", i)
		r := c.typing(x.in).run("pub", subject)
		if r.code != 0 || x.note == "" && r.err != "" || !strings.Contains(r.err, x.note) || strings.Count(r.err, "\n") > 1 {
			t.Errorf("%q: %+v", x.in, r)
		}
		if got := c.ok("sub", subject, "--no-follow", "--quiet"); got != x.out {
			t.Errorf("%q came back as %q", x.in, got)
		}
	}
	c.typing("\uFEFF"+`{"subject":"u","value":"v"}`+"\r\n").ok("pub", "--from-json")
}

func TestPubLines(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	var in strings.Builder
	for i := range 20_000 {
		fmt.Fprintln(&in, i)
	}
	var s pubSummary
	if err := json.Unmarshal([]byte(c.typing(in.String()).ok("pub", "n", "--json", "--batch-records", "100", "--in-flight", "64KiB")), &s); err != nil {
		t.Fatal(err)
	}
	if s.Records != 20_000 || s.Bytes != uint64(in.Len()-20_000) || s.Quorum != 1 || s.Voters != 1 || s.Latency.Count != 20_000 || s.Latency.P50 <= 0 {
		t.Errorf("summary is %+v, latency %+v", s, s.Latency)
	}
	if got := c.ok("sub", "n", "--count", "20000"); got != in.String() {
		t.Error("the lines came back changed")
	}
	if got := c.ok("pub", "n"); got != "nothing to publish: the input was empty\n" {
		t.Errorf("without input: %q", got)
	}
	// Keys pick the partition, and --from next sees nothing of before.
	c.ok("stream", "create", "keyed", "--partitions", "8")
	c.typing("a\nb\nc\n").ok("pub", "keyed", "-", "--key", "k")
	places := map[string]bool{}
	for line := range strings.Lines(c.ok("sub", "keyed", "--count", "3", "--format", `%p\n`)) {
		places[line] = true
	}
	if len(places) != 1 {
		t.Errorf("records of one key are in partitions %v", places)
	}
}

func TestPubRefused(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.fails(problem.ExitUsage, []string{"pub", "a b", "x"}, "space")
	c.fails(problem.ExitUsage, []string{"pub", "orders.*", "x"}, "wildcard")
	c.fails(problem.ExitError, []string{"pub", "a", strings.Repeat("x", 1<<20)}, "the record was not stored", "max_record_bytes", "stream edit a --max-record-bytes")
	c.fails(problem.ExitError, []string{"pub", "ümlaut.x", "x"}, `"ümlaut", its first token`, "tidewire stream create NAME --subject 'ümlaut.x'")
	// Too long for any stream, and just too long with what a record needs besides.
	limit := wire.MaxBatch - (wire.SizeOf("a", nil, make([]byte, wire.MaxBatch), nil).Batch - wire.MaxBatch)
	for n, why := range map[int]string{wire.MaxRecord + 1: "line 2 is longer than 16,777,216 bytes", limit + 1: "line 2 is too long: the record has"} {
		over := c.typing("fine\n" + strings.Repeat("x", n) + "\nnever read\n")
		over.fails(problem.ExitError, []string{"pub", "a", "-"}, "TW-6006", why,
			"the lines after it were not published", "split it", "line 1 is stored; continue from line 2")
	}
	c.typing(strings.Repeat("x", limit)+"\n").ok("pub", "a", "-")
	if got := c.ok("sub", "a", "--count", "2"); got != "fine\nfine\n" {
		t.Errorf("stored is %q", got)
	}
}

// All of the input as one record, whatever is in it.
func TestPubWhole(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	in := "one\ntwo\x00\n\n"
	c.typing(in).ok("pub", "s", "--whole", "--quiet")
	c.typing("").ok("pub", "s", "-", "--whole", "--quiet")
	if got := c.ok("sub", "s", "--no-follow", "--format", "<%v>"); got != "<"+in+"><>" {
		t.Errorf("it came back as %q", got)
	}
	c.typing(strings.Repeat("x", 1<<20)).fails(problem.ExitError, []string{"pub", "s", "--whole"}, "TW-1003: the record was not stored", "max_record_bytes")
	c.typing(strings.Repeat("x", wire.MaxRecord+1)).fails(problem.ExitError, []string{"pub", "s", "--whole"}, "TW-1003", "longer than 16,777,216 bytes")
	c.fails(problem.ExitUsage, []string{"pub", "s", "data", "--whole"}, "DATA and --whole exclude each other")
	file := filepath.Join(t.TempDir(), "f.json")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if r := c.run("pub", "s", "@"+file); r.code != 0 || !strings.Contains(r.err, "tidewire pub s --whole < "+file) {
		t.Errorf("%+v", r)
	}
}

// What sub --json prints is published again as it was, to the same subjects or to another.
func TestPubFromJSON(t *testing.T) {
	from, to := newCLI(t, clitest.StartNode(t, t.TempDir(), true)), newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	from.typing("\xff\x00\nplain\n").ok("pub", "a.x", "--key", "k\xff", "--header", "n=\xfe", "--header", "n=2", "--quiet")
	from.typing(`{"subject":"a.y","value":"old","time":"2001-02-03T04:05:06.789Z"}`+"\n\n").ok("pub", "--from-json", "-", "--quiet")
	printed := from.ok("sub", "a.>", "--no-follow", "--json", "--quiet")
	if out := to.typing(printed).ok("pub", "--from-json"); !strings.HasPrefix(out, "3 records, 10 B in ") {
		t.Errorf("pub says %q", out)
	}
	if got := to.ok("sub", "a.>", "--no-follow", "--json", "--quiet"); got != printed {
		t.Errorf("copied:\n%swas:\n%s", got, printed)
	}
	to.typing(printed).ok("pub", "b", "--from-json", "--key", "K", "--header", "copy=1", "--quiet")
	if got := to.ok("sub", "b", "--no-follow", "--format", "%s %k %h %v\\n"); got != "b K n=\xfe,n=2,copy=1 \xff\x00\nb K n=\xfe,n=2,copy=1 plain\nb K copy=1 old\n" {
		t.Errorf("on another subject: %q", got)
	}

	to.typing(printed+"hello\n"+printed).fails(problem.ExitError, []string{"pub", "c", "--from-json"}, "error TW-6039: not every line was stored",
		"line 4 is not a record as `tidewire sub --json` prints it: invalid character 'h'", "lines 1-3 are stored; continue from line 4")
	to.typing(`{"subject":"ümlaut.x","value":""}`).fails(problem.ExitError, []string{"pub", "--from-json"}, "no line is stored", "tidewire stream create NAME --subject 'ümlaut.x'")
	if got := to.ok("sub", "c", "--no-follow", "--quiet"); got != "\xff\x00\nplain\nold\n" {
		t.Errorf("stored is %q", got)
	}
	if r := to.typing(printed).run("pub", "d"); r.code != 0 || !strings.Contains(r.err, "--from-json publishes the records") {
		t.Errorf("JSON as it is: %+v", r)
	}
}

// Whatever ends pub early, it says which lines are stored, and ends at once.
func TestPubSaysWhatIsStored(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	c := newCLI(t, n)
	c.ok("stream", "create", "s")
	r, w := io.Pipe()
	var out, stderr clitest.Buffer
	a := &cli.App{In: r, Out: &out, Err: &stderr, Getenv: func(k string) string { return c.env[k] }}
	done := make(chan int)
	go func() { done <- run(a, []string{"pub", "s", "-", "--timeout", "5m"}) }()
	lines := func(s string) {
		if _, err := w.Write([]byte(s)); err != nil {
			t.Error(err)
		}
	}
	lines("1\n2\n3\n")
	if got := c.ok("sub", "s", "--count", "3"); got != "1\n2\n3\n" {
		t.Errorf("stored is %q", got)
	}
	c.ok("stream", "rm", "s", "--yes")
	lines("4\n")
	began := time.Now()
	code := <-done
	w.Close() // the reader of lines still waits for one
	if code != problem.ExitError || time.Since(began) > time.Minute {
		t.Errorf("exit code %d after %v", code, time.Since(began))
	}
	for _, want := range []string{"not every line was stored", "lines 1-3 are stored; continue from line 4", "tidewire stream create NAME --subject s"} {
		if !strings.Contains(stderr.String(), want) {
			t.Errorf("stderr lacks %q:\n%s", want, stderr.String())
		}
	}
	c.typing("1\n").fails(problem.ExitError, []string{"pub", "nowhere.x", "-"}, "no line is stored; continue from line 1", "--subject nowhere.x")
	c.typing("1\n").fails(problem.ExitError, []string{"pub", "nowhere.x", "-", "-o", "json"}, `"stored_lines": 0`, `"next_line": 1`)
	c.ok("stream", "create", "t")
	c.typing("1\n2\n"+strings.Repeat("x", 2<<20)+"\n").fails(problem.ExitError, []string{"pub", "t", "-", "-o", "json"}, `"stored_lines": 2`, `"next_line": 3`)
}

func TestPubJSONLines(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	const events = "\ufeff{\"user\": 1.0}\r\n\r\n[2]\r\n"
	c.typing(events).fails(problem.ExitError, []string{"pub", "s", "--from-json"}, `unknown field "user"`, "--events")
	c.typing(events+"{\n").fails(problem.ExitError, []string{"pub", "s", "--events"}, "line 4 is not one JSON value")
	for range 2 {
		c.typing("{\"id\":7,\"value\":3}\n{\"id\":\"7\",\"value\":4}\n{\"value\":5}").ok("pub", "s", "--from-json", "--id", "run")
	}
	if got := c.ok("sub", "s", "--no-follow"); got != "{\"user\": 1.0}\n[2]\n3\n5\n" {
		t.Errorf("the stream has %q", got)
	}
}

func TestPubPlacement(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "a", "--partitions", "3")
	c.typing("s\ns\ns\n").ok("pub", "a", "--spread")
	for _, n := range []string{"0", "1", "2"} {
		c.ok("pub", "a", n, "--key", "k", "--partition", n, "--expect-offset", "1")
		c.typing(`{"value":"j"}`).ok("pub", "a", "--from-json", "--partition", n)
		if got := c.ok("sub", "a", "--partition", n, "--no-follow"); got != "s\n"+n+"\nj\n" {
			t.Errorf("partition %s has %q", n, got)
		}
	}
	c.fails(1, strings.Fields("pub a x --partition 3"), "its partitions are 0 to 2")
	c.fails(2, strings.Fields("pub a x --partition b/1"), "only a number")
	c.fails(2, strings.Fields("pub a x --partition="), "--partition")
	c.typing(`{"key":"k","value":"j"}`).fails(1, strings.Fields("pub a --from-json --spread"), "cannot be spread")
	for _, flag := range []string{"--key", "--partition", "--expect-offset"} {
		c.fails(2, []string{"pub", "a", "x", "--spread", flag, "0"}, "--spread excludes")
	}
}
