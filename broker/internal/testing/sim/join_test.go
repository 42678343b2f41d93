//go:build sim

package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/testing/crashfs"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// Requests to replace a node wait for a leader while their senders are killed.
func TestAbandonedReplace(t *testing.T) {
	w := newCluster(t, 3)
	check := w.storeRecords(3)
	first, asked, lost := w.machines[0], w.machines[1], w.machines[2]
	first.kill()
	lost.kill()
	lost.loseDisk()
	asked.kill()
	asked.start() // a node that starts lets requests wait; a running one soon refuses them
	time.Sleep(500 * time.Millisecond)
	w.configure = func(m *machine, cfg *env.Config) {
		if m != first {
			cfg.Join, cfg.Replace = asked.address(), lost.id
		}
	}
	for range 4 {
		spare := w.addMachine()
		spare.start()
		time.Sleep(303 * time.Millisecond)
		spare.kill()
	}
	w.machines = w.machines[:3]
	first.start()
	w.await("start", patience, first.started)
	time.Sleep(time.Second)
	w.heal()
	w.await("recovery", time.Minute, w.complete)
	w.await("recovery", time.Minute, w.healthy)
	if got := lost.node().Self; got != "3.2" {
		t.Errorf("the new node is %s, want 3.2: a request has outlived its connection", got)
	}
	check()
}

// After a power cut of its sender, the connection of a request stays open. The next request overtakes it.
func TestAbandonedReplaceIsOvertaken(t *testing.T) {
	w := newCluster(t, 4)
	late, lost := w.machines[1], w.machines[3]
	lost.kill()
	lost.loseDisk()
	time.Sleep(time.Second)
	late.isolate()
	spare := w.addMachine()
	w.configure = func(_ *machine, cfg *env.Config) { cfg.Join, cfg.Replace = late.address(), lost.id }
	spare.start()
	time.Sleep(100 * time.Millisecond)
	spare.cutPower()
	w.machines, w.configure = w.machines[:4], nil

	lost.disk.Hung = true // it gets its identity, and does not run yet
	lost.start()
	time.Sleep(100 * time.Millisecond)
	w.net.Heal()
	time.Sleep(5 * time.Second)
	w.heal()
	w.await("recovery", time.Minute, w.complete)
}

// A machine gets the id 5, and never returns. The cluster can still replace a voter, and remove the id.
func TestAbandonedJoin(t *testing.T) {
	w := newCluster(t, 4)
	gone := w.addMachine()
	gone.crashAtStep(1, true)
	gone.start()
	time.Sleep(time.Second)
	w.machines = w.machines[:4]
	n := w.machines[0].node()
	if n.Catalog.State().Nodes[5] == nil {
		t.Fatal("the machine has not got an id")
	}
	must(w.connect().CreateStream(w.ctx, client.StreamConfig{Name: "a", Partitions: 2, Replicas: 3}))
	w.machines[2].loseDisk()
	w.heal()
	w.await("replacement", time.Minute, func() error {
		members := n.Catalog.Group().Members()
		if slices.ContainsFunc(members, func(m raft.Member) bool { return m.Server == "3.1" }) {
			return fmt.Errorf("the lost node is still in the catalog's group: %+v", members)
		}
		return nil
	})
	w.removeNode(5)
	w.await("recovery", time.Minute, w.complete)
	w.await("recovery", time.Minute, w.healthy)
}

// removeNode removes a node from the cluster, and its machine from the world.
func (w *world) removeNode(id int) {
	w.t.Helper()
	if i := slices.IndexFunc(w.machines, func(m *machine) bool { return m.id == id }); i >= 0 {
		w.machines[i].stop()
		w.machines = slices.Delete(w.machines, i, i+1)
	}
	n := w.machines[0].node()
	if _, err := n.Placer.Remove(w.ctx, uint64(id), 0, false); err != nil {
		w.t.Fatalf("remove node %d: %v", id, err)
	}
	w.await("removal", time.Minute, func() error {
		nodes, members := n.Catalog.State().Nodes, n.Catalog.Group().Members()
		if nodes[uint64(id)] != nil || len(members) != len(nodes) {
			return fmt.Errorf("node %d is %+v, and the catalog's group has %+v", id, nodes[uint64(id)], members)
		}
		return nil
	})
}

// A node crashes when it has only the beginning of the catalog, which names none of the current nodes.
func TestJoinWithBeginningOfCatalog(t *testing.T) {
	w := newCluster(t, 2)
	for range 200 { // more entries than one append carries
		must(w.machines[0].node().Catalog.DrainNode(w.ctx, 1, false))
	}
	w.boot(3)
	m := w.addMachine()
	w.removeNode(1)
	w.removeNode(2)
	syncs := 0
	m.disk.OnStep = func(op crashfs.Op, name string) error {
		if op == crashfs.OpSync && strings.HasSuffix(name, ".seg") {
			if syncs++; syncs == 3 {
				m.kill()
			}
		}
		return nil
	}
	m.start()
	time.Sleep(5 * time.Second)
	if known := must(catalog.ReadCatalog(must(storage.Inspect(storage.Config{FS: m.disk.Files(), Dir: "catalog"})))).Nodes; len(known) != 2 {
		t.Fatalf("the node knows %d nodes, want only the first two", len(known))
	}
	w.heal()
	w.await("recovery", time.Minute, w.complete)
}

// A node joins and restarts although a change of the catalog takes seconds.
func TestJoinWithSlowDisk(t *testing.T) {
	w := newCluster(t, 1)
	m := w.addMachine()
	m.disk.SyncTime = 1500 * time.Millisecond
	for range 2 {
		m.start()
		w.await("start", patience, m.started)
		m.kill()
	}
}

// The other nodes have not noticed yet that their connections to the lost machine are dead.
func TestReplaceRightAfterAPowerCut(t *testing.T) {
	w := newCluster(t, 3)
	lost := w.machines[2]
	lost.cutPower()
	w.configure = func(_ *machine, cfg *env.Config) { cfg.Join, cfg.Replace = w.machines[0].address(), lost.id }
	spare := w.addMachine()
	spare.start()
	w.await("replacement", 10*time.Second, func() error {
		if got := w.machines[0].node().Catalog.State().Nodes[3].Address; got != spare.address() {
			return fmt.Errorf("node 3 is at %s", got)
		}
		return nil
	})
}
