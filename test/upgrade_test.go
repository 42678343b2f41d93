//go:build linux && long

package test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// previousRelease is the commit of version 0.2.0.
const previousRelease = "d28cc50"

func testUpgrade(t *testing.T, commit, name string) {
	rng := rand.New(rand.NewPCG(harness.Seed(t), 30))
	old, today := harness.Release(t, commit), harness.Binary(t, harness.Plain)
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) { cfg.Binary = old }}), rng, nil).startLoad()
	ctx := harness.Context(t)
	c := harness.Connect(t, r.Addresses())
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "fresh", Replicas: 3}); err != nil {
		t.Fatal(err)
	}
	publishAndConsume(ctx, t, c, "before")
	replace := func(s *harness.Server, binary string) {
		r.await(1000)
		s.Stop()
		s.Use(binary)
		r.await(1000)
		s.Start()
	}
	replace(r.Nodes[0], today)
	replace(r.Nodes[0], old)
	for i, s := range r.Nodes {
		replace(s, today)
		publishAndConsume(ctx, t, c, fmt.Sprint("after upgrade ", i+1))
	}
	v := r.finish()
	report(t, "upgrade from "+name, r.journal, "%d records acknowledged, 0 lost", v.Acked)
}

// TestUpgradeFromPrevious upgrades the nodes of the previous release one at a time, under load and with default settings.
func TestUpgradeFromPrevious(t *testing.T) { testUpgrade(t, previousRelease, "the previous release") }

// TestRollback upgrades all nodes under load and with default settings, and returns them to the previous release. Then it
// upgrades them again, and ends the rollback.
func TestRollback(t *testing.T) {
	rng := rand.New(rand.NewPCG(harness.Seed(t), 33))
	old, today := harness.Release(t, previousRelease), harness.Binary(t, harness.Plain)
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) { cfg.Binary = old }}), rng, nil).startLoad()
	ctx, c, backups := harness.Context(t), harness.Connect(t, r.Addresses()), t.TempDir()
	says := func(got any, want string) {
		t.Helper()
		if !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("want %q in: %v", want, got)
		}
	}
	refusal, _ := exec.CommandContext(ctx, today, "cluster", "upgrade", "--yes", "--server", r.Addresses()).CombinedOutput()
	says(string(refusal), "runs an older version")
	r.Tidewire("stream", "create", "fresh", "--replicas", "3")

	r.restartWith(today)
	publishAndConsume(ctx, t, c, "after the upgrade")
	r.Tidewire("consumer", "pause", "readers")
	r.Tidewire("consumer", "resume", "readers")
	r.Tidewire("backup", "create", backups, "--stream", "fresh")
	r.Tidewire("stream", "edit", "fresh", "--replicas", "2", "--yes")
	r.Tidewire("stream", "edit", "fresh", "--replicas", "3", "--yes")
	r.Nodes[0].Kill()
	r.Nodes[0].Start()
	says(r.Tidewire("cluster", "status", "--wait", "1m"), "rollback: possible to 0.2.0")

	r.restartWith(old)
	publishAndConsume(ctx, t, c, "after the rollback")
	target := harness.NewServer(t, harness.Config{Binary: old}).Address()
	harness.Command{Args: []string{old, "backup", "restore", backups, "--replicas", "1", "--server", target}}.Run(t)
	says(harness.Command{Args: []string{old, "sub", "fresh", "--from", "first", "--no-follow", "--server", target}}.Run(t), "after the upgrade")

	r.restartWith(today)
	r.Tidewire("cluster", "status", "--wait", "1m")
	says(r.Tidewire("cluster", "upgrade", "--yes"), "uses data format 21 now")
	for i, end := range []func(){r.Nodes[0].Kill, r.Nodes[1].Stop} {
		end()
		s := r.Nodes[i]
		before := checksums(t, s.Dir())
		s.Use(old)
		says(s.TryStart(), "TW-3003")
		if !maps.Equal(before, checksums(t, s.Dir())) {
			t.Errorf("the previous release has changed the files of node %d", i+1)
		}
		flags := []string{"--join", r.Addresses(), "--replace", fmt.Sprint(i + 1)}
		says(harness.NewServer(t, harness.Config{Binary: old, Env: harness.ClusterEnv(), Flags: flags, Manual: true}).TryStart(), "uses data format 21")
		s.Use(today)
		s.Start() // nothing has replaced it
		r.await(1000)
	}
	report(t, "rollback to the previous release", r.journal, "%d records acknowledged, 0 lost", r.finish().Acked)
}

// restartWith restarts one node after the other with a binary and more variables.
func (r *testCluster) restartWith(binary string, env ...string) {
	for _, s := range r.Nodes {
		r.await(1000)
		s.Stop()
		s.Use(binary)
		s.UseEnv(append(env, harness.ClusterEnv()...))
		s.Start()
	}
}

// checksums returns those of the files in a data directory, except the lock, which has a process id.
func checksums(t *testing.T, dir string) map[string]uint32 {
	t.Helper()
	sums := make(map[string]uint32)
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || d.Name() == "lock" {
			return err
		}
		contents, err := os.ReadFile(path)
		sums[path] = crc32.ChecksumIEEE(contents)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return sums
}

// publishAndConsume publishes a value, which must be the next one that a durable consumer gets.
//
// An old node does not say whether another member has had the partition. If the leader changes before the commit, the member therefore loses
// its place, and the value may come again. Then publishAndConsume does the same with a further value.
func publishAndConsume(ctx context.Context, t *testing.T, c *client.Client, value string) {
	t.Helper()
	in, err := c.Consumer(ctx, "readers", "fresh")
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	for uncommitted := []string(nil); ; uncommitted, value = append(uncommitted, value), value+", again" {
		if _, err := c.Publish(ctx, client.Message{Subject: "fresh", ID: value, Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
		for rec, err := range in.All(ctx) {
			if err == nil && string(rec.Value) == value {
				break
			}
			if err != nil || !slices.Contains(uncommitted, string(rec.Value)) {
				t.Fatalf("got %q, %v; want %q", rec.Value, err, value)
			}
		}
		if err := in.CommitAll(ctx); err == nil {
			return
		} else if !errors.Is(err, client.ErrNotHeld) {
			t.Fatal(err)
		}
	}
}
