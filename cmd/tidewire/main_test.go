package main

import (
	"io"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

// asBinary in the environment makes the test binary behave as tidewire itself: so tests have processes to
// signal and kill, without a build.
const asBinary = "TIDEWIRE_TEST_AS_BINARY"

func TestMain(m *testing.M) {
	if os.Getenv(asBinary) != "" {
		clitest.DisableDNS()
		main()
		return
	}
	clitest.Main(m)
}

// result is what a command came to.
type result struct {
	code     int
	out, err string
}

// shell is one user's terminal, without a terminal.
type shell struct {
	t       *testing.T
	env     map[string]string
	in      io.Reader
	typed   bool
	watched bool // standard error is a terminal
	width   int  // of a terminal that standard output is; 0: it is none
	color   bool
}

func newCLI(t *testing.T, n *broker.Node) *shell {
	c := &shell{t: t, env: map[string]string{"XDG_CONFIG_HOME": t.TempDir()}}
	if n != nil {
		c.env["TIDEWIRE_SERVER"] = n.Addr().String()
	}
	return c
}

// numberedError is how every error begins.
var numberedError = regexp.MustCompile(`(?m)error TW-\d{4}:|^\s*"id": "TW-\d{4}"`)

func (c *shell) run(args ...string) result {
	c.t.Helper()
	in := c.in
	if in == nil {
		in = strings.NewReader("")
	}
	var out, err clitest.Buffer
	a := &cli.App{In: in, Out: &out, Err: &err, Getenv: func(k string) string { return c.env[k] }, Environ: c.environ, Typed: c.typed, Terminal: c.watched, Width: c.width, OutColor: c.color,
		Exit: func(code int) { panic("exit in the middle of a test") }}
	r := result{run(a, args), out.String(), err.String()}
	if strings.Contains(r.err, "error") && !numberedError.MatchString(r.err) {
		c.t.Errorf("tidewire %s: an error without a number:\n%s", strings.Join(args, " "), r.err)
	}
	return r
}

func (c *shell) environ() (all []string) {
	for k, v := range c.env {
		all = append(all, k+"="+v)
	}
	return all
}

// ok runs args, which must succeed, and returns what they printed.
func (c *shell) ok(args ...string) string {
	c.t.Helper()
	r := c.run(args...)
	if r.code != 0 {
		c.t.Fatalf("tidewire %s: exit code %d\n%s", strings.Join(args, " "), r.code, r.err)
	}
	return r.out
}

// fails runs args, which must end with code and say each of words on stderr.
func (c *shell) fails(code int, args []string, words ...string) {
	c.t.Helper()
	r := c.run(args...)
	if r.code != code {
		c.t.Errorf("tidewire %s: exit code %d, want %d\n%s", strings.Join(args, " "), r.code, code, r.err)
	}
	for _, w := range words {
		if !strings.Contains(r.err, w) {
			c.t.Errorf("tidewire %s: stderr lacks %q:\n%s", strings.Join(args, " "), w, r.err)
		}
	}
}

func (c *shell) typing(s string) *shell {
	d := *c
	d.in = strings.NewReader(s)
	return &d
}

// What differs from run to run, and what stands for it in golden files.
var scrubs = []struct{ re, with string }{
	{`\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z`, "TIME"},
	{`127\.0\.0\.1:\d{4,5}`, "ADDRESS"},
	{`\d+(\.\d+)? (µs|ms|s)\b`, "SPAN"},
	{`\d+(\.\d+)? ?[kM]?/s`, "RATE"},
	{`\d+(\.\d+)? [KMG]?i?B/s`, "RATE"},
	{`\d+(\.\d+)? [KMG]iB\b|\b\d+ B\b`, "SIZE"},
	{`"bytes":( ?)\d+`, `"bytes":${1}NUMBER`},
	{`"(\w+_us|took_ns|\w+_per_s)": [0-9.e+]+`, `"$1": NUMBER`},
	{`(?m)^( *(?:- )?)(\w+_us|took_ns|\w+_per_s|bytes): [0-9.e+]+$`, "${1}${2}: NUMBER"},
	{`cluster [0-9a-f]{32}`, "cluster CLUSTER"},
	{`"cluster":"[0-9a-f]{32}"`, `"cluster":"CLUSTER"`},
}

func scrub(s string) string {
	return regexp.MustCompile(`(\S) {3,}`).ReplaceAllString(scrubWords(s), "$1  ") // columns are as wide as what was scrubbed
}

func scrubWords(s string) string {
	for _, x := range scrubs {
		s = regexp.MustCompile(x.re).ReplaceAllString(s, x.with)
	}
	return s
}

// waitFor waits for what another goroutine or process brings about.
func waitFor(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	deadline := time.After(time.Minute)
	for !ok() {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatalf("waited for %s in vain", what)
		}
	}
}
