package main

import (
	"encoding/json"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
)

func TestMirrorOfCluster(t *testing.T) {
	source := clitest.StartNode(t, t.TempDir(), false)
	from, to := newCLI(t, source), newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	to.ok("context", "add", "production", "--server", source.Addr().String())
	publish := func(first, end int) {
		for i := first; i < end; i++ {
			from.ok("pub", "events."+strconv.Itoa(i), strconv.Itoa(i), "--ttl", "1h") // each partition first has to note that
		}
	}
	same := func(args ...string) {
		t.Helper()
		sorted := func(c *shell) []string { return slices.Sorted(strings.Lines(c.ok(args...))) }
		if want, got := sorted(from), sorted(to); !slices.Equal(want, got) || len(want) == 0 {
			t.Fatalf("tidewire %v\nsource: %q\ntarget: %q", args, want, got)
		}
	}
	from.ok("stream", "create", "events", "--partitions", "3", "--max-age", "7d")
	publish(0, 12)
	from.ok("sub", "events.>", "--as", "audit", "--from", "first", "--count", "5")
	from.ok("sub", "events.>", "--queue", "work", "--from", "first", "--count", "12")

	var line mirrorJSON
	if err := json.Unmarshal([]byte(to.ok("mirror", "events", "--from", "production", "--once", "--json")), &line); err != nil || line.Copied != 12 || *line.Behind != 0 || line.Consumers != 2 {
		t.Fatalf("%+v, %v", line, err)
	}
	to.fails(1, []string{"pub", "events.1", "x"}, "is a mirror")
	from.ok("stream", "edit", "events", "--partitions", "4", "--yes")
	publish(12, 20)
	if out := to.ok("mirror", "events", "--from", "production", "--once"); !strings.Contains(out, "copied 8 records") {
		t.Error(out)
	}
	publish(20, 22)
	to.fails(2, []string{"mirror", "promote", "events", "--from", "production"}, "give --yes")
	if out := to.ok("mirror", "promote", "events", "--from", "production", "--yes"); !strings.Contains(out, "no record is missing") {
		t.Error(out)
	}
	same("sub", "events.>", "--from", "first", "--no-follow", "-o", "wide")
	same("sub", "events.>", "--as", "audit", "--count", "17")
	same("sub", "events.>", "--queue", "work", "--count", "10")
	to.ok("pub", "events.1", "x")
	to.fails(1, []string{"mirror", "events", "--from", "production"}, "is no mirror")
}

func TestMirrorStopsAtAnotherStream(t *testing.T) {
	source := clitest.StartNode(t, t.TempDir(), true)
	from, to, address := newCLI(t, source), newCLI(t, clitest.StartNode(t, t.TempDir(), false)), source.Addr().String()
	from.typing("a\nb\nc\n").ok("pub", "events")
	from.ok("stream", "purge", "events", "--before", "1", "--yes")
	to.ok("mirror", "events", "--from", address, "--once")
	from.ok("stream", "rm", "events", "--yes")
	from.ok("pub", "events", "anew")
	to.fails(1, []string{"mirror", "events", "--from", address}, "recreated")
	to.fails(1, []string{"mirror", "promote", "events", "--from", address, "--yes"}, "recreated")
	clitest.StopNode(t, source)
	if out := to.ok("mirror", "promote", "events", "--from", address, "--yes", "--timeout", "1s"); !strings.Contains(out, "it is not known how many") {
		t.Error(out)
	}
	if out := to.ok("sub", "events", "--from", "first", "--no-follow"); out != "b\nc\n" {
		t.Errorf("the target has %q", out)
	}
}

// A mirror that runs tells its lag, and ends well with Ctrl-C.
func TestMirrorFollows(t *testing.T) {
	source, target := clitest.StartNode(t, t.TempDir(), true), clitest.StartNode(t, t.TempDir(), false)
	newCLI(t, source).ok("pub", "events", "a")
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	p := spawn(t, "", "mirror", "events", "--from", source.Addr().String(), "--to", target.Addr().String(), "--interval", "10ms", "--metrics", l.Addr().String(),
		"--metrics-hosts", "mirror.example")
	if line := p.line(); !strings.HasPrefix(line, "events: copied 1 record and 0 consumers") {
		t.Fatalf("%q\n%s", line, p.err.String())
	}
	newCLI(t, source).ok("pub", "events", "b")
	if out := newCLI(t, target).ok("sub", "events", "--from", "first", "--count", "2"); out != "a\nb\n" {
		t.Errorf("the target has %q", out)
	}
	if text, _, err := (*cli.Proof)(nil).Get(t.Context(), l.Addr().String(), "/metrics"); err != nil || !strings.Contains(text, `tidewire_mirror_behind_seconds{stream="events"}`) {
		t.Errorf("metrics: %v\n%s", err, text)
	}
	for host, want := range map[string]int{"mirror.example:9420": http.StatusOK, "other.example": http.StatusMisdirectedRequest} {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+l.Addr().String()+"/metrics", nil)
		r.Host, r.Close = host, true
		answer, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = answer.Body.Close()
		if answer.StatusCode != want {
			t.Errorf("metrics under the name %s: %s", host, answer.Status)
		}
	}
	p.signal(os.Interrupt)
	p.ends(0, "is still a mirror")
}

func TestMirrorCopiesFiltersAndPauses(t *testing.T) {
	source := clitest.StartNode(t, t.TempDir(), true)
	from, to := newCLI(t, source), newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for _, subject := range []string{"events.a", "events.b", "events.c", "events.a", "another.b"} {
		from.ok("pub", subject, subject)
	}
	for name, flag := range map[string]string{"audit": "--as", "work": "--queue"} {
		read := []string{"sub", "another.a", "events.a", "events.c", flag, name, "--count"}
		from.ok(append(read, "1")...)
		for _, step := range []string{"pause", "pause --for 2d", "resume"} {
			from.ok(strings.Fields("consumer " + step + " " + name)...)
			to.ok("mirror", "events", "--from", source.Addr().String(), "--once")
			got := to.ok("consumer", "show", name, "--json")
			if strings.Contains(got, `"paused": true`) != (step != "resume") || strings.Contains(got, "paused_until") != (step == "pause --for 2d") {
				t.Fatalf("after %s, the copy is %s", step, got)
			}
		}
		if got := to.ok(append(read, "2")...); got != "events.c\nevents.a\n" {
			t.Errorf("%s reads %q at the target", name, got)
		}
	}
}
