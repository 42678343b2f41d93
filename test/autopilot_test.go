//go:build linux && faults

package test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// piloted is a cluster whose autopilot is on.
type piloted struct {
	*testCluster
	disks, audits []string // by the number of the node, less 1
}

// pilotedDisk is the size of each disk. The disks are in memory, so that other tests cannot make them slow.
const pilotedDisk = 512 << 20

// TestAutopilot has five nodes in three zones under load. A disk gets slow, a disk fills, and a node is killed. The cluster handles each without a
// command, and no record is lost.
func TestAutopilot(t *testing.T) {
	t.Parallel()
	r := &piloted{}
	c := harness.NewCluster(t, harness.ClusterConfig{Nodes: 5, Place: func(node int, cfg *harness.Config) {
		r.disks, r.audits = append(r.disks, memoryDisk(t, pilotedDisk)), append(r.audits, filepath.Join(harness.Dir(t), "audit.log"))
		cfg.Dir = filepath.Join(r.disks[node], "data")
		cfg.Flags = append(cfg.Flags, "--node-zone", string("abcab"[node]), "--log-audit", r.audits[node], "--autopilot-down-after", "5s", "--autopilot-slow-after", "1s",
			"--storage-segment-bytes", "4MiB", "--storage-pool-bytes", "8MiB")
	}})
	rng := rand.New(rand.NewPCG(harness.Seed(t), 43))
	j := harness.NewJournal(rng.Uint64(), "replicated", 6)
	j.Dial = harness.Secure(j.Dial)
	j.NewStream(t, c.Addresses())
	r.testCluster = &testCluster{Cluster: c, t: t, journal: j, rng: rng}
	r.Tidewire("autopilot", "on")
	harness.StartProducer(t, j, r.Addresses(), harness.ProducerConfig{Records: 60_000, BatchRecords: 256}).Finish(t)
	r.subscriber = harness.StartSubscriber(t, j, r.Addresses())
	r.producers = append(r.producers, harness.StartProducer(t, j, r.Addresses(), harness.ProducerConfig{Pause: time.Millisecond}))
	r.until("each partition is in three zones", "[3 3 6 3 3]", func(n member) any { return n.Partitions })

	slow := harness.Delay(t, r.Nodes[2].Pid(), "fdatasync", 100*time.Millisecond)
	r.until("node 3 is slow and leads nothing", "[false false true false false]", func(n member) any { return n.Slow && n.Leads == 0 && n.Role != "leader" })
	r.explained("disk-slow", 3, "The disk of node 3")
	slow.End()
	r.until("node 3 leads again", "[true true true true true]", func(n member) any { return !n.Slow && n.Leads > 0 })

	// The disk is too full by less than a replica, and fills further while one moves.
	fill(t, filepath.Join(r.disks[0], "ballast"), free(t, r.disks[0])-pilotedDisk*23/100)
	r.until("node 4 takes a replica from node 1, which is in its zone", "[true true]", func(n member) any {
		if n.ID != 1 && n.ID != 4 {
			return nil
		}
		return n.Partitions != 3
	})
	r.explained("disk-fills", 1, "The disk of node 1 is 8")
	if err := os.Remove(filepath.Join(r.disks[0], "ballast")); err != nil {
		t.Fatal(err)
	}

	dead := r.Nodes[1]
	dead.Kill()
	r.until("node 5 takes all replicas from node 2", "[6]", func(n member) any {
		if n.ID != 5 {
			return nil
		}
		return n.Partitions
	})
	r.explained("node-down", 2, "Node 2 has been down for")
	r.await(100)
	r.Start(dead)
	r.Tidewire("cluster", "status", "--wait", "2m")
	if n := r.nodes(); len(n) != 5 || n[1].Partitions != 0 {
		t.Errorf("node 2 is back, and the nodes are %+v", n)
	}

	r.Tidewire("stream", "edit", j.Stream, "--replicas", "5") // the check reads all partitions from each node
	r.Tidewire("cluster", "status", "--wait", "2m")
	v := r.finish()
	report(t, "the autopilot handles a slow disk, a filling disk and a killed node", j, "%d records acknowledged, 0 lost", v.Acked)
}

// memoryDisk mounts an empty file system in memory until the test ends.
func memoryDisk(t *testing.T, bytes int64) string {
	t.Helper()
	dir := harness.Dir(t)
	if err := unix.Mount("tidewire", dir, "tmpfs", 0, fmt.Sprint("size=", bytes)); err != nil {
		t.Fatalf("tmpfs: %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// until waits until what of says about the nodes is want. It leaves out the nodes for which of returns nil.
func (r *piloted) until(what, want string, of func(member) any) {
	r.t.Helper()
	for began := time.Now(); ; r.await(100) {
		var got []any
		for _, n := range r.nodes() {
			if v := of(n); v != nil {
				got = append(got, v)
			}
		}
		if fmt.Sprint(got) == want {
			r.t.Logf("%s: after %v", what, time.Since(began).Round(100*time.Millisecond))
			return
		}
		if time.Since(began) > harness.Timeout {
			r.t.Fatalf("not within %v: %s; got %v, want %s\n%s", harness.Timeout, what, got, want, r.Tidewire("autopilot", "-o", "wide"))
		}
	}
}

// explained checks that an action and its reason are in tidewire autopilot and in an audit log.
func (r *piloted) explained(kind string, node uint64, reason string) {
	r.t.Helper()
	type action struct {
		Kind, Reason string
		Node         uint64
	}
	var now struct{ Actions []action }
	if err := json.Unmarshal([]byte(r.Tidewire("autopilot", "-o", "json")), &now); err != nil {
		r.t.Fatal(err)
	}
	if !slices.ContainsFunc(now.Actions, func(a action) bool { return a.Kind == kind && a.Node == node && strings.HasPrefix(a.Reason, reason) }) {
		r.t.Errorf("no action %s for node %d because of %q: %+v", kind, node, reason, now.Actions)
	}
	var audited []byte
	for _, name := range r.audits {
		lines, _ := os.ReadFile(name) // a node that has noted nothing may have no file
		audited = append(audited, lines...)
	}
	if want := fmt.Sprintf(`"action":"autopilot %s","resource":"node %d","request":"%s`, kind, node, reason); !strings.Contains(string(audited), want) {
		r.t.Errorf("the audit logs lack %s:\n%s", want, audited)
	}
}
