package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestSubFrom(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.typing("0\n1\n2\n3\n4\n").ok("pub", "s", "-")
	for from, want := range map[string]string{"first": "0", "last": "4", "3": "3", "1h": "0", "2020-01-01": "0"} {
		if got := c.ok("sub", "s", "--count", "1", "--from", from); got != want+"\n" {
			t.Errorf("--from %s begins with %q, not %s", from, got, want)
		}
	}
	c.fails(problem.ExitUsage, []string{"sub", "a..b"}, "empty token")

	// A person is asked what a year is, and told the time zone; a program is not.
	c.fails(problem.ExitError, []string{"sub", "s", "--from", "2026"}, "cannot read s from offset 2,026")
	c.watched, c.width = true, 80
	c.fails(problem.ExitUsage, []string{"sub", "s", "--from", "2026"}, "--from 2026 may be an offset or a year: write offset:2026 or 2026-01-01")
	c.fails(problem.ExitError, []string{"sub", "s", "--from", "offset:2026"}, "cannot read s from offset 2,026")
	c.fails(0, []string{"sub", "s", "--count", "1", "--from", "2020-01-01 10:00"}, "reading from 2020-01-01T10:00:00", "in this machine's time zone")
}

// --no-follow from an offset that retention has passed names what is missing, and reads what there is.
func TestSubPresentFromWhatIsGone(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "s", "--max-bytes", "1MiB")
	c.typing(strings.Repeat(strings.Repeat("x", 1000)+"\n", 5000)).ok("pub", "s", "-", "--quiet")
	var r result
	waitFor(t, "the first records go", func() bool {
		r = c.run("sub", "s", "--no-follow", "--from", "5", "--format", "%o\\n")
		return strings.Contains(r.err, "missing: ")
	})
	if r.code != problem.ExitError || !strings.HasSuffix(r.out, "\n4999\n") {
		t.Errorf("exit code %d: %s", r.code, r.err)
	}
	c.fails(problem.ExitError, []string{"sub", "s", "--from", "5", "--until", "5"}, "missing: ")
}

// Keys get new values during an export, and the stream removes the old ones before the export reaches them. It still has every key.
func TestSubPresentWhileKeysAreReplaced(t *testing.T) {
	n, err := broker.Start(t.Context(), broker.Config{DataDir: t.TempDir(), Address: "127.0.0.1:0", SegmentBytes: 2 << 20, KeepInterval: 10 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { clitest.StopNode(t, n) })
	c := newCLI(t, n)
	c.ok("stream", "create", "users", "--keep-latest", "1")
	const keys = 100
	var lines strings.Builder
	for key := range keys {
		fmt.Fprintf(&lines, `{"subject":"users","key":"%d","value":"%0100000d"}`+"\n", key, 0)
	}
	c.typing(lines.String()).ok("pub", "--from-json")
	p := spawn(t, "", "sub", "users", "--no-follow", "--format", "%k %v\\n", "--server", n.Addr().String())
	if _, err := p.out.Peek(1); err != nil { // it has begun, and waits for this reader
		t.Fatal(err)
	}
	waitFor(t, "the first values are removed", func() bool {
		c.typing(lines.String()).ok("pub", "--from-json")
		first, _ := strconv.Atoi(c.ok("sub", "users", "--count", "1", "--format", "%o"))
		return first >= keys
	})
	got := make(map[string]bool)
	for line, err := p.out.ReadString('\n'); err == nil; line, err = p.out.ReadString('\n') {
		key, _, _ := strings.Cut(line, " ")
		got[key] = true
	}
	if p.ends(0); len(got) != keys {
		t.Errorf("the export has %d of %d keys", len(got), keys)
	}
}

// --last finds its records although others are published meanwhile.
func TestSubLastWhilePublishing(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	c.ok("pub", "s", "first")
	cl, err := client.Connect(t.Context(), n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var publishing sync.WaitGroup
	defer publishing.Wait()
	defer cancel()
	publishing.Go(func() {
		for ctx.Err() == nil {
			_, _ = cl.Publish(ctx, client.Message{Subject: "s", Value: []byte("more")})
		}
	})
	for range 100 {
		if got := c.ok("sub", "s", "--last", "1", "--no-follow"); strings.Count(got, "\n") != 1 {
			t.Fatalf("the last record is %q", got)
		}
	}
}

// --no-follow reads what there is, of every partition, and ends.
func TestSubPresent(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.typing("0\n1\n2\n").ok("pub", "s.a", "-")
	c.typing("3\n4\n").ok("pub", "s.b", "-")
	c.ok("stream", "create", "empty")
	for args, want := range map[string]string{
		"s.>":                           "0\n1\n2\n3\n4\n",
		"s.b":                           "3\n4\n",
		"s.a":                           "0\n1\n2\n",
		"s.* --count 2":                 "0\n1\n",
		"s.> --from 3":                  "3\n4\n",
		"s.a --from 4":                  "",
		"s.> --from 5":                  "",
		"s.> --from last":               "4\n",
		"s.a --from last":               "2\n",
		"s.> --last 2":                  "3\n4\n",
		"s.a --last 2":                  "1\n2\n",
		"s.a --last 2 --count 1":        "1\n",
		"s.* --last 9":                  "0\n1\n2\n3\n4\n",
		"empty --last 1":                "",
		"s.> --from 1h":                 "0\n1\n2\n3\n4\n",
		"s.> --from 2020-01-01":         "0\n1\n2\n3\n4\n",
		"empty":                         "",
		"empty --from last":             "",
		"> --from first":                "0\n1\n2\n3\n4\n",
		"s.b --format %o=%v\\n --quiet": "3=3\n4=4\n",
	} {
		if got := c.ok(append([]string{"sub", "--no-follow"}, strings.Fields(args)...)...); got != want {
			t.Errorf("sub --no-follow %s: %q, want %q", args, got, want)
		}
	}
	c.fails(problem.ExitError, []string{"sub", "none", "--no-follow"}, "error TW-1020: cannot read none", "no stream captures none")
	c.fails(problem.ExitError, []string{"sub", "none.*", "--no-follow", "--quiet"}, "error TW-1020: ")
	if r := c.run("sub", "s.>", "--no-follow", "--count", "9"); r.code != problem.ExitError || r.out != "0\n1\n2\n3\n4\n" || !strings.Contains(r.err, "error TW-6036: there are fewer records than asked for: 5 of 9") {
		t.Errorf("of too few: %+v", r)
	}
	c.fails(problem.ExitUsage, []string{"sub", "s.>", "--no-follow", "--from", "next"}, "--no-follow would print nothing")
	c.fails(problem.ExitError, []string{"sub", "s.>", "--no-follow", "--from", "6"}, "TW-6010", "give --from 0 to 5")

	c.ok("stream", "create", "wide", "--partitions", "3")
	var in strings.Builder
	for i := range 30_000 { // more than one answer holds, and over all partitions
		fmt.Fprintf(&in, "%d %s\n", i, strings.Repeat("x", 100))
	}
	c.typing(in.String()).ok("pub", "wide", "-", "--quiet")
	got := strings.Split(strings.TrimSpace(c.ok("sub", "wide", "--no-follow", "--quiet")), "\n")
	want := strings.Split(strings.TrimSpace(in.String()), "\n")
	slices.Sort(got)
	slices.Sort(want)
	if !slices.Equal(got, want) {
		t.Errorf("%d lines came back, %d were published", len(got), len(want))
	}
}

// --last gives the newest of all partitions together, in the order in which they were published, and then what follows.
func TestSubLast(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), false)
	c := newCLI(t, n)
	c.ok("stream", "create", "s", "--partitions", "4")
	for i := range 12 {
		c.ok("pub", "s.x", strconv.Itoa(i), "--key", strconv.Itoa(i))
		at := time.Now().UnixMilli()
		waitFor(t, "the next millisecond", func() bool { return time.Now().UnixMilli() > at })
	}
	c.ok("pub", "s.other", "last of all")
	if got := c.ok("sub", "s.x", "--last", "5", "--no-follow"); got != "7\n8\n9\n10\n11\n" {
		t.Errorf("the last five are %q", got)
	}
	var out, stderr clitest.Buffer
	a := &cli.App{In: strings.NewReader(""), Out: &out, Err: &stderr, Getenv: func(k string) string { return c.env[k] }}
	done := make(chan int)
	go func() { done <- run(a, []string{"sub", ">", "--last", "3", "--count", "5"}) }()
	waitFor(t, "the last three", func() bool { return out.String() == "10\n11\nlast of all\n" })
	c.ok("pub", "s.x", "new")
	waitFor(t, "the new one", func() bool { return strings.HasSuffix(out.String(), "all\nnew\n") })
	c.ok("stream", "create", "later")
	c.ok("pub", "later", "newer")
	if code := <-done; code != 0 || out.String() != "10\n11\nlast of all\nnew\nnewer\n" {
		t.Errorf("exit code %d, output %q, %s", code, out.String(), stderr.String())
	}
}

func TestSubFromOffset(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), true))
	c.typing("0\n1\n2\n").ok("pub", "s", "-")
	c.fails(problem.ExitError, []string{"sub", "s", "--from", "99999999"}, "TW-6010: cannot read s from offset 99,999,999", "has offsets [0, 3)", "give --from 0 to 3")
	c.ok("stream", "create", "k", "--partitions", "2")
	for _, filter := range []string{">", "k"} {
		c.fails(problem.ExitError, []string{"sub", filter, "--from", "3"}, "partitions, and each has offsets of its own", "give --from first, last, next, or a time")
	}
}

// A subscription that begins with what is next waits for it, also where no stream is yet, and prints
// each record when it comes, not when a buffer is full.
func TestSubFollows(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	for _, x := range []struct{ subject, from string }{{"later.one", "next"}, {"other.one", "first"}} {
		var out, stderr clitest.Buffer
		a := &cli.App{In: strings.NewReader(""), Out: &out, Err: &stderr, Getenv: func(k string) string { return c.env[k] }}
		done := make(chan int)
		go func() { done <- run(a, []string{"sub", x.subject, "--from", x.from, "--count", "2"}) }()
		waitFor(t, "the notice", func() bool { return strings.Contains(stderr.String(), "no stream captures "+x.subject+" yet") })
		c.ok("pub", x.subject, "one")
		waitFor(t, "the first record", func() bool { return out.String() == "one\n" })
		c.ok("pub", x.subject, "two")
		if code := <-done; code != 0 || out.String() != "one\ntwo\n" {
			t.Errorf("exit code %d, output %q, %s", code, out.String(), stderr.String())
		}
	}
}

// Of a stream that is deleted while it is read, a filter that may meet others goes on.
func TestSubOfDeletedStream(t *testing.T) {
	n := clitest.StartNode(t, t.TempDir(), true)
	c := newCLI(t, n)
	for filter, ends := range map[string]bool{"gone.*": false, "gone.a": true} {
		c.ok("stream", "create", "g", "--subject", "gone.a")
		c.ok("pub", "gone.a", "one")
		var out, stderr clitest.Buffer
		a := &cli.App{In: strings.NewReader(""), Out: &out, Err: &stderr, Getenv: func(k string) string { return c.env[k] }}
		done := make(chan int)
		go func() { done <- run(a, []string{"sub", filter, "--count", "2"}) }()
		waitFor(t, "the record", func() bool { return out.String() == "one\n" })
		c.ok("stream", "rm", "g", "--purge", "--yes")
		if ends {
			if code := <-done; code != problem.ExitError || stderr.String() != "error TW-1020: reading stopped\n  why: the stream that captures gone.a was deleted\n  do:  "+cli.Advice(client.ErrUnknownStream)+"\n" {
				t.Errorf("exit code %d: %s", code, stderr.String())
			}
			continue
		}
		waitFor(t, "the note", func() bool {
			return strings.Contains(stderr.String(), "was deleted; the subscription continues with the other streams that its filter matches\n")
		})
		c.ok("stream", "create", "h", "--subject", "gone.b")
		c.ok("pub", "gone.b", "two")
		if code := <-done; code != 0 || out.String() != "one\ntwo\n" {
			t.Errorf("exit code %d, %q: %s", code, out.String(), stderr.String())
		}
		c.ok("stream", "rm", "h", "--purge", "--yes")
	}
}

func TestSubSeveralFilters(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.typing("streams: {a: , b: , c: }\nconsumers: {g: [{filter: [a.x, b.x]}, {filter: c.x}]}").ok(applying()...)
	for _, subject := range []string{"a.y", "a.x", "b.x", "c.x"} {
		c.ok("pub", subject, subject)
	}
	c.fails(2, strings.Fields("sub a.x b.x"), "several filters need --as or --queue")
	c.fails(2, strings.Fields("sub a.x b..x --as g"), "empty token")
	c.fails(1, strings.Fields("sub a.x --as g --count 1"), "reads a.x and b.x, also", "each of these filters as an argument")
	c.fails(1, strings.Fields("sub a.x b.x c.x --as g --count 1"), "also for other clients")
	c.fails(1, strings.Fields("sub a.x,b.x --as g"), "give each as an argument with --as or --queue")
	c.fails(1, strings.Fields("sub a.x b.x --as new --from 0"), "each has offsets of its own")
	for _, flag := range []string{"--as=g", "--queue=q"} {
		if got := c.ok("sub", "b.x", "a.x", flag, "--count", "2"); got != "a.x\nb.x\n" && got != "b.x\na.x\n" {
			t.Errorf("%s reads %q", flag, got)
		}
	}

	c.ok("consumer", "pause", "g", "--stream", "a")
	if r := c.run("sub", "c.x", "--as", "g", "--count", "1"); r != (result{out: "c.x\n"}) {
		t.Errorf("the other consumer with the name: %+v", r)
	}
	c.ok("pub", "a.x", "later")
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	p := spawn(t, "", "sub", "a.x", "b.x", "--as", "g", "--count", "1", "--server", c.env["TIDEWIRE_SERVER"])
	const resume = "consumer resume g --stream a"
	waitFor(t, "the note", func() bool { return strings.Contains(p.err.String(), resume) })
	c.ok(strings.Fields(resume)...)
	if got := p.line(); strings.TrimSpace(got) != "later" {
		t.Errorf("after the pause: %q", got)
	}
	p.ends(0, "the consumer group g is paused")
}
