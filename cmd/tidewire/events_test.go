package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/timeline"
)

type shownEvent struct{ Kind, Text, Undo string }

func (c *shell) lastChange() shownEvent {
	c.t.Helper()
	var got struct{ Events []shownEvent }
	if err := json.Unmarshal([]byte(c.ok("events", "--changes", "--limit", "1", "--json")), &got); err != nil || len(got.Events) != 1 {
		c.t.Fatalf("%+v, %v", got, err)
	}
	return got.Events[0]
}

// Each change is an event with its values. Its undo brings back what export, and the other commands, showed before.
func TestEventsAndTheirUndo(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "orders", "--max-age", "7d", "--subject", "orders", "--subject", "returns")
	c.ok("pub", "orders", "a")
	c.ok("sub", "orders", "--as", "billing", "--count", "1", "--from", "first")
	c.ok("quota", "set", "shop", "--publish-bytes", "10MiB", "--streams", "5")
	c.ok("acl", "allow", "shop", "publish,read", "orders.**")
	c.ok("acl", "member", "alice", "shop")
	state := func() string {
		return c.ok("export") + c.ok("autopilot")[:16] + c.ok("consumer", "ls", "--json")
	}
	for _, x := range []struct {
		args, says string
		undoes     bool
	}{
		{"quota set shop --publish-bytes 1000 --connections 3", "changed the quota of shop: connections from none to 3, publish_bytes from 10MiB to 1000", true},
		{"quota rm shop", "publish_bytes from 10MiB to none, streams from 5 to none", true},
		{"quota set bank --streams 1", "streams from none to 1", true},
		{"stream edit orders --max-age 90m --max-bytes 1GB --yes", "changed stream orders: max_age from 7d to 90m, max_bytes from none to 1000000000", true},
		{"stream edit orders --id-window 1h --max-record-bytes 2MiB", "id_window from 2m to 1h, max_record_bytes from 1MiB to 2MiB", true},
		{"stream edit orders --remove-subject returns --add-subject refunds --yes", "subjects from orders returns to orders refunds", true},
		{"stream rm orders --yes", "deleted stream orders", true},
		{"consumer pause billing", "paused consumer billing", true},
		{"acl deny shop read orders", "added ACL 4 (deny shop read orders)", true},
		{"acl rm 2", "removed ACL 2 (allow shop publish,read orders.**)", true},
		{"acl rm 3", "removed ACL 3 (alice has role shop)", true},
		{"stream edit orders --max-publish-rate 1MiB", "max_publish_rate from none to 1MiB", true},
		{"autopilot --throttle", "changed the cluster: throttle from none to yes", true},
		{"autopilot off", "changed the cluster: autopilot from advise to off", true},

		{"stream edit orders --max-age 30d", "max_age from 7d to 30d", false}, // its undo would delete records
		{"quota set --streams 3 -- -dash", "the quota of -dash", false},
		{"stream edit orders --partitions 2 --yes", "partitions from 1 to 2", false},
		{"consumer seek billing first --yes", "reset the position of consumer billing to the first record", false},
		{"consumer seek billing 1 --stream orders --partition 0 --yes", "reset the position of consumer billing to offset 1 in partition 0", false},
		{"consumer rm billing --yes", "removed consumer billing", false},
		{"stream purge orders --subject orders --yes", "started an erasure in stream orders", false},
		{"stream purge orders --key nobody", "started an erasure in stream orders", false}, // it erases no record
	} {
		before := state()
		c.ok(strings.Fields(x.args)...)
		e := c.lastChange()
		if !strings.HasPrefix(e.Text, "anonymous@127.0.0.1 ") || !strings.Contains(e.Text, x.says) || (e.Undo != "") != x.undoes {
			t.Errorf("%s gives %+v", x.args, e)
		}
		if e.Undo != "" {
			c.ok(strings.Fields(strings.ReplaceAll(e.Undo, "'", ""))[1:]...)
			if after := state(); after != before {
				t.Errorf("%s and then %s turn\n%s\ninto\n%s", x.args, e.Undo, before, after)
			}
			if all := c.ok("events", "-o", "wide", "--limit", "2"); strings.Contains(all, e.Undo+"\n") {
				t.Errorf("after its undo, %s still has it: %s", x.args, all)
			}
		}
	}
}

// The shell expands nothing in a pasted undo, although a file matches the subject as a pattern.
func TestUndoSurvivesAShell(t *testing.T) {
	t.Parallel()
	c, dir := newCLI(t, clitest.StartNode(t, t.TempDir(), false)), t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "pay.e"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	c.each("acl deny #eve~ read pay.[eu]", "acl rm 2")
	pasted := exec.Command("sh", "-c", `tidewire() { echo "$@"; }; `+c.lastChange().Undo)
	pasted.Dir = dir
	if got := string(sure(pasted.Output())); got != "acl deny #eve~ read pay.[eu]\n" {
		t.Errorf("the command gets %q", got)
	}
}

// The undo of an earlier stream with the same name would delete records of the new one.
func TestUndoEndsWithItsStream(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	for _, args := range []string{"create orders --max-age 7d", "edit orders --max-age 1d --yes", "rm orders --yes", "create orders --max-age 1d"} {
		c.ok(strings.Fields("stream " + args)...)
	}
	if out := c.ok("events", "-o", "wide"); strings.Contains(out, "undo:") {
		t.Errorf("events says %s", out)
	}
}

func TestUndoEndsWithALaterChange(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.each("quota set shop --streams 5", "quota set shop --streams 9", "quota set shop --streams 5", "quota set bank --streams 5",
		"quota set shop --connections 3", "stream create old", "stream edit old --max-age 1h --yes", "stream edit old --seal --yes")
	var got []string
	for line := range strings.Lines(c.ok("events", "-o", "wide")) {
		if _, undo, has := strings.Cut(line, "undo: tidewire "); has {
			got = append(got, strings.TrimSpace(undo))
		}
	}
	want := []string{"quota set shop --streams 9", "quota set bank --streams none", "quota set shop --connections none"}
	if !slices.Equal(got, want) {
		t.Errorf("the undos are %q, want %q", got, want)
	}
}

func TestEventsCommand(t *testing.T) {
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.ok("stream", "create", "orders")
	c.ok("stream", "edit", "orders", "--max-records", "9", "--yes")
	if out := c.ok("events", "--since", "1h", "--stream", "orders", "-o", "wide"); !strings.Contains(out, "[stream-created]") ||
		!strings.Contains(out, "undo: tidewire stream edit orders --max-records 0") || strings.Contains(out, "node 1 started") {
		t.Errorf("events says %s", out)
	}
	if out := c.ok("events", "--limit", "1"); !regexp.MustCompile(`\n\d\d:\d\d:\d\d UTC \S`).MatchString(out) {
		t.Errorf("the time lacks its zone: %s", out)
	}
	if out := c.ok("events", "--until", "1h"); out != "" {
		t.Errorf("events of the past: %s", out)
	}
	for args, says := range map[string]string{
		"--since 17":            "is not a time",
		"--since first":         "is not a time",
		"--until soon":          "is not a time",
		"--until +10m":          "is not a time",
		"--since=":              "--since",
		"--stream=":             "--stream is empty",
		"--kind=":               "--kind is empty",
		"--kind streams":        "is none of acl-added",
		"--node 0":              "numbers begin at 1",
		"--limit 0":             "give at least 1",
		"--since 1h --until 2h": "is not after",
	} {
		c.fails(problem.ExitUsage, strings.Fields("events "+args), says)
	}
}

func TestReferenceHasAllEvents(t *testing.T) {
	text, err := os.ReadFile("../../docs/reference/events.md")
	for _, kind := range timeline.Kinds() {
		if !strings.Contains(string(text), "`"+kind+"`") {
			t.Errorf("the reference lacks %s: %v", kind, err)
		}
	}
}

// A stream never exists without the settings of stream create, also if the native protocol lacks them.
func TestCreationIsOneEvent(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	const create = "stream create a --partitions 2 --max-age 7d --max-publish-rate 5KiB --id-window 2m --max-record-bytes 1MiB"
	for _, says := range []string{"stream a captures", "stream a already exists"} {
		c.says(create, says, "2 partitions", "7d", "5.00 KiB a second")
		if e := c.lastChange(); !strings.Contains(e.Text, "created stream a") || e.Undo != "" {
			t.Errorf("%s: the last change is %+v", says, e)
		}
	}
	c.fails(1, []string{"stream", "create", "b", "--tier-after", "1h"}, "stream b was not created") // the node has no store
	c.fails(1, []string{"stream", "show", "b"})
}

func TestSettingsReturnToTheirDefaults(t *testing.T) {
	t.Parallel()
	c := newCLI(t, clitest.StartNode(t, t.TempDir(), false))
	c.each("stream create a --max-record-bytes 16MiB --id-window 1h --max-publish-rate 1MiB")
	for _, x := range []struct{ flag, prints, event string }{
		{"--max-record-bytes 0", "records of up to 1.00 MiB", "max_record_bytes from 16MiB to 1MiB"},
		{"--id-window none", "remembers ids for 2m", "id_window from 1h to 2m"},
		{"--max-publish-rate 0", "no rate limit of its own", "max_publish_rate from 1MiB to none"},
	} {
		c.prints("stream edit a "+x.flag, x.prints)
		if e := c.lastChange(); !strings.HasSuffix(e.Text, x.event) || e.Undo == "" {
			t.Errorf("%s gives %+v", x.flag, e)
		}
	}

	c.typing("consumers: {q: {kind: queue, filter: a, ack_wait: 5s, backoff: [3s]}}").ok(applying()...)
	if out := c.typing("consumers: {q: {kind: queue, filter: a}}").ok(applying()...); !containsAll(out, []string{"5s → 30s", "3s → 1s"}) {
		t.Errorf("apply says %s", out)
	}
	if e := c.lastChange(); !strings.HasSuffix(e.Text, "ack_wait from 5s to 30s, backoff from 3s to 1s") {
		t.Errorf("the event is %+v", e)
	}
}
