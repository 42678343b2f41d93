//go:build long

package test

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestClusterRecover loses two of three disks while the third node is behind. The cluster goes on from that node with all that it has, refuses
// the old nodes, and gets three replicas again.
func TestClusterRecover(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rand.New(rand.NewPCG(harness.Seed(t), 0)), nil).startLoad()
	c.await(1000)
	c.finish()
	left, lost := c.Nodes[1], c.Others(c.Nodes[1])
	c.Tidewire("stream", "create", "single", "--replicas", "1", "--partitions", "3")
	c.Tidewire("stream", "create", "orders")
	for _, value := range []string{"1", "2", "3"} {
		c.Tidewire("pub", "orders", value)
	}
	c.Tidewire("sub", "orders", "--as", "billing", "--count", "2")
	c.Tidewire("cluster", "status", "--wait", "60s")
	run := func(args ...string) (out string, code int) {
		cmd := exec.CommandContext(harness.Context(t), harness.Binary(t, harness.Plain), args...)
		b, _ := cmd.CombinedOutput()
		return string(b), cmd.ProcessState.ExitCode()
	}
	fails := func(want string, args ...string) {
		t.Helper()
		if out, code := run(args...); code == 0 || !strings.Contains(out, want) {
			t.Errorf("%v: exit code %d, and no %q in:\n%s", args, code, want, out)
		}
	}
	fails("is in use", "cluster", "recover", left.Dir(), "--yes")
	fails("has no node.json", "cluster", "recover", t.TempDir(), "--yes")
	left.Stop()
	c.Tidewire("pub", "orders", "only on the lost disks")
	fails("a node runs at", "cluster", "recover", left.Dir(), "--yes")
	for _, s := range lost {
		s.Kill()
	}

	before := contents(t, left.Dir())
	fails("give --yes", "cluster", "recover", left.Dir())
	var preview struct {
		Partitions []struct {
			Stream, Missing string
			Partition       int
			End             int `json:"end_offset"`
			Next            int `json:"next_offset"`
		}
	}
	if out, _ := run("cluster", "recover", left.Dir(), "--dry-run", "--json"); json.Unmarshal([]byte(out), &preview) != nil {
		t.Fatal(out)
	}
	var said []string
	for _, p := range preview.Partitions {
		if p.Stream != c.journal.Stream {
			said = append(said, fmt.Sprint(p.Stream, " ", p.Missing, " ", p.End, " ", p.Next))
		}
	}
	if slices.Sort(said); !slices.Equal(said, []string{"orders newer 3 10000000000000",
		"single all 0 10000000000000", "single all 0 10000000000000", "single nothing 0 0"}) {
		t.Errorf("the preview says %q", said)
	}
	if contents(t, left.Dir()) != before {
		t.Error("the preview has changed the directory")
	}

	// A recovery that fails half-way keeps the node from starting, and can be repeated.
	votes := filepath.Join(left.Dir(), "stable.db")
	replaceDir(t, votes, votes+".away", t.TempDir())
	fails("was not recovered", "cluster", "recover", left.Dir(), "--yes")
	replaceDir(t, votes, filepath.Join(t.TempDir(), "none"), votes+".away")
	if err := left.TryStart(); err == nil || !strings.Contains(err.Error(), "a recovery was interrupted") {
		t.Fatalf("after half a recovery: %v", err)
	}
	for range 2 {
		if out, code := run("cluster", "recover", left.Dir(), "--yes"); code != 0 {
			t.Fatal(out)
		}
	}
	left.Start()
	if why, _ := run("why", "orders", "--server", left.Address()); !strings.Contains(why, "from offset 3 on") {
		t.Errorf("why says:\n%s", why)
	}
	fails("were lost with their replicas", "sub", "orders", "--from", "first", "--no-follow", "--server", left.Address())
	c.journal.Recovered = make(map[int]uint64)
	for _, p := range preview.Partitions {
		if p.Stream == c.journal.Stream {
			c.journal.Recovered[p.Partition] = uint64(p.End)
		}
		if p.Next > p.End {
			c.Tidewire("partition", "dismiss", p.Stream, fmt.Sprint(p.Partition), "--yes")
		}
	}
	c.journal.MustCheck(t, left.Address())
	c.Tidewire("pub", "orders", "4")
	for key := range strings.FieldsSeq("a b c d e f") {
		c.Tidewire("pub", "single", key, "--key", key)
	}
	if got := c.Tidewire("sub", "orders", "--as", "billing", "--count", "2"); got != "3\n4\n" {
		t.Errorf("the consumer goes on with %q", got)
	}
	fails("3 replicas need as many nodes", "stream", "create", "new", "--server", left.Address())
	status, _ := run("cluster", "status", "--server", left.Address())
	why, _ := run("why", "--server", left.Address())
	if said := status + why; !strings.Contains(status, "was abandoned") || strings.Contains(said, "no publishes") || strings.Contains(said, "Start it again") {
		t.Errorf("the node that serves alone says:\n%s", said)
	}

	// The old nodes are a majority of the old cluster.
	if err := c.TryStart(lost...); err == nil || strings.Count(err.Error(), "exit code 75") != 2 || !strings.Contains(err.Error(), "recovered without it") {
		t.Fatalf("the old nodes return: %v", err)
	}

	c.Nodes = []*harness.Server{left}
	for _, id := range []string{"1", "3"} {
		c.Nodes = append(c.Nodes, harness.NewServer(t, harness.Config{Env: harness.ClusterEnv(), Flags: []string{"--join", left.Address(), "--replace", id}}))
	}
	c.Tidewire("cluster", "status", "--wait", "60s")
	c.MustCheck(c.journal)
	left.Kill()
	c.Tidewire("pub", "orders", "5")
	if got := c.Tidewire("sub", "orders", "--from", "first", "--no-follow"); got != "1\n2\n3\n4\n5\n" {
		t.Errorf("the new nodes have %q", got)
	}
}

// TestClusterShrinksAfterRecovery: the operator gives a stream fewer replicas and removes the lost nodes, instead of replacing them.
func TestClusterShrinksAfterRecovery(t *testing.T) {
	t.Parallel()
	c := harness.NewCluster(t, harness.ClusterConfig{})
	c.Tidewire("stream", "create", "orders")
	c.Tidewire("pub", "orders", "1")
	c.Tidewire("cluster", "status", "--wait", "60s")
	for _, s := range c.Nodes {
		s.Kill()
	}
	c.Nodes = c.Nodes[:1]
	if out, err := exec.CommandContext(harness.Context(t), harness.Binary(t, harness.Plain), "cluster", "recover", c.Nodes[0].Dir(), "--yes").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.Nodes[0].Start()
	c.Tidewire("stream", "edit", "orders", "--replicas", "1", "--yes")
	c.Tidewire("cluster", "remove", "2", "--yes")
	c.Tidewire("cluster", "remove", "3", "--yes")
	c.Tidewire("cluster", "status", "--wait", "60s")
	c.Tidewire("pub", "orders", "2")
}

// contents describes the files of a directory, except its lock.
func contents(t *testing.T, dir string) string {
	var all strings.Builder
	err := filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() && info.Name() != "lock" {
			fmt.Fprintln(&all, path, info.Size(), info.ModTime())
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all.String()
}
