package main

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/text/problem"
)

func TestClusterUsage(t *testing.T) {
	c := newCLI(t, nil)
	c.fails(problem.ExitUsage, []string{"cluster", "transfer"}, "give a stream")
	c.fails(problem.ExitUsage, []string{"cluster", "transfer", "orders", "one"}, "is not the number of a partition")
	c.fails(problem.ExitUsage, []string{"cluster", "transfer", "--from", "2", "--to", "2"}, "the same node")
	c.fails(problem.ExitUsage, []string{"stream", "create", "orders", "--replicas", "0"}, "--replicas 0 is not 1 to 255")
}

// A cluster on one machine: every verb works with every node, one is killed and started again as dev says, Ctrl-C ends all.
func TestDevNodes(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "it's a cluster") // quoted in what is printed
	p := spawn(t, "", "dev", "--nodes", "3", dir, "--listen", "127.0.0.1:0")
	told := make(chan string, 100)
	go func() {
		defer close(told)
		for {
			line, err := p.out.ReadString('\n')
			if err != nil {
				return
			}
			told <- line
		}
	}()
	await := func(word string) (line string) {
		t.Helper()
		late := time.After(time.Minute)
		for {
			select {
			case line, ok := <-told:
				if !ok {
					<-p.exited
					t.Fatalf("it ended before it said %q:\n%s", word, p.err.String())
				}
				if strings.Contains(line, word) {
					return line
				}
			case <-late:
				t.Fatalf("it did not say %q", word)
			}
		}
	}
	var addresses []string
	var pid string
	for i := range 3 {
		f := strings.Fields(await(fmt.Sprintf("  node %d ", i+1)))
		addresses, pid = append(addresses, f[2]), f[4]
	}
	await("Ctrl-C stops")

	c := newCLI(t, nil)
	on := func(i int) { c.env["TIDEWIRE_SERVER"] = addresses[i] }
	on(2)
	if got := c.ok("stream", "create", "orders", "--partitions", "2"); !strings.Contains(got, "in 2 partitions on 3 nodes each") {
		t.Errorf("create says %q", got)
	}
	on(0)
	if got := c.ok("pub", "orders", "hello"); !strings.Contains(got, "fsynced on 2 of 3") {
		t.Errorf("pub says %q", got)
	}
	for i := range addresses {
		on(i)
		if got := c.ok("sub", "orders", "--no-follow"); got != "hello\n" {
			t.Errorf("node %d has %q", i+1, got)
		}
		c.ok("cluster", "transfer", "orders", "1", "--to", strconv.Itoa(i+1))
		var st streamops.StreamJSON
		if err := json.Unmarshal([]byte(c.ok("stream", "show", "orders", "-o", "json")), &st); err != nil {
			t.Fatal(err)
		}
		if at := st.Partitions[1]; at.Leader != uint64(i+1) || len(at.Replicas) != 3 {
			t.Errorf("after a transfer to node %d: %+v", i+1, at)
		}
	}
	c.fails(problem.ExitError, []string{"cluster", "transfer", "orders", "--to", "9"}, "there is no node 9", "tidewire cluster status")
	c.fails(problem.ExitError, []string{"cluster", "transfer", "nothing"}, "there is no stream of that name")
	c.ok("stream", "create", "single", "--partitions", "3", "--replicas", "1") // one on each node

	on(0)
	third, err := strconv.Atoi(pid)
	if err != nil {
		t.Fatal(err)
	}
	if err := syscall.Kill(third, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	await("Node 3 has exited")
	again := await("TIDEWIRE_CLUSTER_SECRET=")
	r := c.run("cluster", "status", "--wait", "1ms")
	if r.code != problem.ExitError || !strings.Contains(r.out, "2 of 3 nodes up, ") || !strings.Contains(r.out, "Node 3 at ") {
		t.Errorf("with a dead node: %+v", r)
	}
	if got := c.ok("pub", "orders", "hello"); !strings.Contains(got, "fsynced on 2 of 3") {
		t.Errorf("with a dead node pub says %q", got)
	}
	c.fails(problem.ExitError, []string{"sub", "single", "--no-follow", "--timeout", "1s"}, "stream single, partition ", "node 3 is down")
	for _, verb := range []string{"ls", "show single"} {
		if got := c.ok(append([]string{"stream"}, strings.Fields(verb)...)...); !strings.Contains(got, "0 (1 partition not known)") {
			t.Errorf("with a dead node stream %s says\n%s", verb, got)
		}
	}
	c.fails(problem.ExitError, []string{"consumer", "ls"}, "the list may lack consumers", "no leader answers for single/", "TW-6041")
	c.typing("consumers: {audit: {filter: orders, from: next}}").ok(applying()...) // it does not read the stream that is down
	revived := spawn(t, "exec env "+strings.TrimSpace(again))
	revived.ready()
	if got := c.ok("cluster", "status", "--wait", "1m"); !strings.Contains(got, "3 of 3 nodes up, no problems") {
		t.Errorf("with the node back:\n%s", got)
	}
	revived.signal(syscall.SIGTERM)
	revived.ends(0)
	p.signal(os.Interrupt)
	await("stopped; data kept in")
	p.ends(0)
}

// A node that cannot start is named, with its reason, and the others are stopped.
func TestDevNodesRefused(t *testing.T) {
	c := newCLI(t, nil)
	dir := t.TempDir()
	c.fails(problem.ExitUsage, []string{"dev", "--nodes", "0", dir}, "--nodes 0 is not 1 to 9")
	c.fails(problem.ExitUsage, []string{"dev", "--nodes", "3", "--join", "127.0.0.1:1", dir}, "--join applies to one node")
	c.fails(problem.ExitError, []string{"dev", "--nodes", "3", "--listen", "127.0.0.1:65534", dir}, "the last port, 65535")
	clitest.WriteFile(t, filepath.Join(dir, "node.json"), "{}")
	c.fails(problem.ExitDataDir, []string{"dev", "--nodes", "3", dir}, "is the data directory of one node")

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	spawn(t, "", "dev", "--nodes", "3", "--temp", "--listen", l.Addr().String()).ends(problem.ExitError,
		"TW-6037", "node 1 did not start, so the other nodes were stopped", l.Addr().String()+" is in use")
	if left, _ := filepath.Glob(filepath.Join(tmp, "*")); len(left) > 0 {
		t.Errorf("it leaves %v behind", left)
	}
}

func TestDemoNodes(t *testing.T) {
	text := filepath.Join(t.TempDir(), "text")
	clitest.WriteFile(t, text, strings.Repeat("line\n\n", 5000))
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	p := spawn(t, "", "demo", "--nodes", "3", "--file", text)
	if _, err := p.out.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	p.signal(syscall.SIGPIPE) // as after a write to the node that it has killed
	story, err := io.ReadAll(p.out)
	if err != nil {
		t.Fatal(err)
	}
	p.ends(0)
	for _, want := range []string{"the leader\n", "from the new leader", "10,000 records (the text once) in ", "fsynced on 2 of 3",
		"node 1: 10,000 records", "node 2: 10,000 records", "node 3: 10,000 records", "Every acknowledged record is there."} {
		if !strings.Contains(string(story), want) {
			t.Errorf("the story lacks %q:\n%s", want, story)
		}
	}
	if left, _ := filepath.Glob(filepath.Join(tmp, "*")); len(left) > 0 {
		t.Errorf("it leaves %v behind", left)
	}
}
