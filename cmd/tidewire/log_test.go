//go:build !race

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/inspect"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

func TestLog(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, true)
	c := newCLI(t, n)
	c.ok("pub", "orders.new", "hello", "--key", "k", "--header", "h=v")
	publishBatch(t, n.Addr().String(), "orders.new", "one", "\xff")
	c.fails(problem.ExitDataDir, []string{"log", "verify", dir}, "a node runs on "+dir, fmt.Sprintf("process %d", os.Getpid()), "stop that process first")
	c.fails(problem.ExitDataDir, []string{"log", "dump", filepath.Join(dir, "partitions", "1")}, "a node runs on "+dir)
	clitest.StopNode(t, n)

	before := fingerprint(t, dir)
	story := "$ tidewire log verify DIR\n" + c.ok("log", "verify", dir) + "$ tidewire log verify DIR/partitions/1 --json\n" +
		c.ok("log", "verify", filepath.Join(dir, "partitions", "1"), "--json") + "$ tidewire log dump DIR/partitions/1\n" +
		c.ok("log", "dump", filepath.Join(dir, "partitions", "1")) + "$ tidewire log dump DIR/partitions/1 --from 1 --json\n" +
		c.ok("log", "dump", filepath.Join(dir, "partitions", "1"), "--from", "1", "--json")
	clitest.Golden(t, "log.txt", scrub(strings.ReplaceAll(story, dir, "DIR")))
	if out := c.ok("log", "dump", dir, "--from", "2", "--limit", "1"); !strings.Contains(out, `"\xff"`) || strings.Contains(out, "hello") {
		t.Errorf("--from 2 --limit 1 prints %s", out)
	}
	for _, args := range []string{"--from 3", "--from 99 --json"} {
		c.fails(problem.ExitError, append([]string{"log", "dump", dir}, strings.Fields(args)...), "TW-6010", "no record there has the offset", "partitions/1 offsets [0, 3)")
	}
	if out := c.ok("log", "dump", filepath.Join(dir, "catalog")); !strings.Contains(out, `"op":"create-stream"`) {
		t.Errorf("the catalog is %s", out)
	}
	if after := fingerprint(t, dir); !reflect.DeepEqual(before, after) {
		t.Error("looking has changed the files")
	}

	for _, verb := range []string{"verify", "dump"} {
		c.fails(problem.ExitNoInput, []string{"log", verb, filepath.Join(dir, "nope")}, "there is no directory")
		c.fails(problem.ExitNoInput, []string{"log", verb, filepath.Join(dir, "node.json")}, "is a file")
		c.fails(problem.ExitNoInput, []string{"log", verb, t.TempDir()}, "there is no log in")
	}
}

// publishBatch stores the values as one batch of a new producer, in the node's only stream. pub cannot promise that: where its batches end
// depends on the scheduler.
func publishBatch(t *testing.T, address, subject string, values ...string) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	conn, err := net.Dial("tcp", address)
	check(err)
	defer conn.Close()
	check(conn.SetDeadline(time.Now().Add(time.Minute)))
	var in []byte
	ask := func(request []byte, want wire.Op) []byte {
		t.Helper()
		_, err := conn.Write(request)
		check(err)
		for buf := make([]byte, 4096); ; {
			f, n, err := wire.Decode(in, wire.DefaultFrameLimit)
			if errors.Is(err, wire.ErrShort) {
				n, err = conn.Read(buf)
				check(err)
				in = append(in, buf[:n]...)
				continue
			}
			check(err)
			if in = in[n:]; f.Op == want {
				return f.Body
			}
			if f.Op == wire.OpError {
				t.Fatalf("got ERROR %q, want %s", f.Body, want)
			}
		}
	}
	hello := wire.Hello{MinVersion: wire.Version, MaxVersion: wire.Version, Role: wire.RoleClient, FrameLimit: wire.DefaultFrameLimit}
	ask(hello.AppendTo([]byte(wire.Magic), 0), wire.OpWelcome)
	var top wire.Topology
	check(top.Decode(ask(new(wire.Metadata).AppendTo(nil, 1), wire.OpTopology)))
	open := wire.Open{Stream: top.Streams[0].ID, MapVersion: top.Streams[0].MapVersion, Idempotent: true}
	ask(open.AppendTo(nil, 2), wire.OpOpened)
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for _, v := range values {
		check(b.Append(subject, nil, []byte(v), nil, time.Now().UnixMilli()))
	}
	ask(wire.AppendPublish(nil, 2, b.Finish(0, false)), wire.OpAck)
}

// fingerprint is every file below dir: its bytes and when it was changed.
func fingerprint(t *testing.T, dir string) map[string]string {
	t.Helper()
	m := map[string]string{}
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err != nil || info.IsDir() {
			m[path] = "dir"
			return err
		}
		b, err := os.ReadFile(path)
		m[path] = info.ModTime().String() + string(b)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// Damage is found, named exactly, and does not hide what is around it.
func TestLogVerifyFindsDamage(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, true)
	c := newCLI(t, n)
	for i := range 5 { // an entry each
		c.ok("pub", "d", fmt.Sprintf("record %d", i))
	}
	clitest.StopNode(t, n)
	part := filepath.Join(dir, "partitions", "1")
	segments, err := filepath.Glob(filepath.Join(part, "*.seg"))
	if err != nil || len(segments) != 1 {
		t.Fatalf("segments %v, %v", segments, err)
	}
	b, err := os.ReadFile(segments[0])
	if err != nil {
		t.Fatal(err)
	}
	at := strings.Index(string(b), "record 2")
	b[at] ^= 1
	if err := os.WriteFile(segments[0], b, 0o640); err != nil {
		t.Fatal(err)
	}
	r := c.run("log", "verify", dir)
	if r.code != 1 || !strings.Contains(r.out, "offsets [2, 3) cannot be read") || !strings.Contains(r.out, "4 records in 4 batches") ||
		!strings.Contains(r.out, "2 logs, 4 records: corruption in 1 of them") {
		t.Errorf("exit code %d\n%s%s", r.code, r.out, r.err)
	}
	r = c.run("log", "verify", part, "--json")
	var reports []inspect.Report
	if err := json.Unmarshal([]byte(r.out), &reports); err != nil || r.code != 1 || len(reports) != 1 || len(reports[0].Damage) != 1 ||
		reports[0].Damage[0].Start != 2 || reports[0].Damage[0].End != 3 || reports[0].State != "damaged" {
		t.Errorf("exit code %d, %v: %s", r.code, err, r.out)
	}
	r = c.run("log", "dump", part)
	if r.code != 1 || !strings.Contains(r.out, "CORRUPT: ") || !strings.Contains(r.out, "record 1") || !strings.Contains(r.out, "record 3") {
		t.Errorf("exit code %d\n%s%s", r.code, r.out, r.err)
	}
	n = clitest.StartNode(t, dir, true) // and a node serves what is around it, and says so
	c = newCLI(t, n)
	note := "corrupt on disk and not served, though all other records are: d/0: offsets 2 to 2"
	if out := c.ok("health"); !strings.Contains(out, " is ready\n") || !strings.Contains(out, note) {
		t.Errorf("health says %q", out)
	}
	var nodes []cli.HealthJSON
	if err := json.Unmarshal([]byte(c.ok("health", "-o", "json")), &nodes); err != nil || !slices.ContainsFunc(nodes[0].Checks, func(c cli.CheckJSON) bool { return c.OK && c.Note == note }) {
		t.Errorf("health says %+v, %v", nodes, err)
	}
	if r := c.run("sub", "d", "--no-follow"); r.code != problem.ExitError || r.out != "record 0\nrecord 1\nrecord 3\nrecord 4\n" || !strings.Contains(r.err, "missing: ") {
		t.Errorf("%+v", r)
	}
	clitest.StopNode(t, n)
	if err := os.Remove(filepath.Join(part, "manifest")); err != nil {
		t.Fatal(err)
	}
	if r = c.run("log", "verify", dir); r.code != 1 || !strings.Contains(r.out, "UNREADABLE") {
		t.Errorf("without a manifest: exit code %d\n%s", r.code, r.out)
	}
}

// What the catalog says there is, and the votes prove to have held something, must be there.
func TestLogVerifyFindsMissing(t *testing.T) {
	dir := t.TempDir()
	n := clitest.StartNode(t, dir, false)
	c := newCLI(t, n)
	c.ok("stream", "create", "kk", "--partitions", "2")
	c.ok("stream", "create", "gone")
	c.ok("pub", "kk", "x")
	c.ok("stream", "rm", "gone", "--yes")
	clitest.StopNode(t, n)
	verify := func(code int, words ...string) {
		t.Helper()
		for _, verb := range []string{"verify", "dump"} {
			r := c.run("log", verb, dir)
			if r.code != code {
				t.Errorf("%s: exit code %d, want %d\n%s%s", verb, r.code, code, r.out, r.err)
			}
			for _, w := range words {
				if verb == "verify" && !strings.Contains(r.out, w) {
					t.Errorf("verify lacks %q:\n%s", w, r.out)
				}
			}
		}
	}
	partition := func(n string) string { return filepath.Join(dir, "partitions", n) }
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	verify(0, "partitions/1 kk/0", "partitions/2 kk/1", "partitions/3 gone/0 (deleted)", "no corruption")
	if out := c.ok("log", "dump", dir); !strings.Contains(out, "partitions/2 kk/1: cluster ") {
		t.Errorf("dump says\n%s", out)
	}

	away := filepath.Join(t.TempDir(), "away")
	move(partition("1"), away)
	verify(1, "partitions/1 (stream kk, partition 0): MISSING, there is no such directory", "4 logs, 0 records: 1 missing")
	if err := os.Mkdir(partition("1"), 0o750); err != nil {
		t.Fatal(err)
	}
	verify(1, "partitions/1 (stream kk, partition 0): MISSING, the directory holds nothing")
	var reports []inspect.Report
	r := c.run("log", "verify", dir, "--json")
	if err := json.Unmarshal([]byte(r.out), &reports); err != nil || r.code != 1 || len(reports) != 4 || reports[1].State != "missing" || reports[1].Stream != "kk" {
		t.Errorf("exit code %d, %v: %s", r.code, err, r.out)
	}
	if err := os.Remove(partition("1")); err != nil {
		t.Fatal(err)
	}
	move(away, partition("1"))

	move(partition("3"), away) // what was deleted may be gone
	verify(0, "3 logs, 1 record: no corruption")
	move(away, partition("7"))
	verify(0, "a stray: the catalog does not know it", "no corruption, 1 stray")
	move(partition("7"), partition("3"))

	move(filepath.Join(dir, "catalog"), away)
	verify(1, "catalog: MISSING, there is no such directory", "1 missing")
	if err := os.RemoveAll(filepath.Join(dir, "partitions")); err != nil {
		t.Fatal(err)
	}
	verify(1, "catalog: MISSING")
	move(away, filepath.Join(dir, "catalog"))
	verify(1, "partitions/1 (stream kk, partition 0): MISSING", "partitions/2 (stream kk, partition 1): MISSING", "2 missing")
}
