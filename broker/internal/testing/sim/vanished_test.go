//go:build sim

package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/disk"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// zeroFrom kills the node, and overwrites its log with zeros from the entry with a text on.
func (m *machine) zeroFrom(text string) {
	m.kill()
	m.zero(m.entryWith(text))
}

func (m *machine) zero(f frame) {
	b := m.disk.Files().ReadFile(f.file)
	clear(b[f.position:])
	m.disk.Files().WriteFile(f.file, b)
}

// awaitCommitsNoted waits until each running replica of stream a has noted, outside its log, all that is committed.
func (w *world) awaitCommitsNoted() {
	w.t.Helper()
	leader := w.leader("a").replicaOfA()
	for _, m := range w.machines {
		w.until("note", func() bool {
			return m.replica(1, 0) == nil || slices.ContainsFunc(m.node().Disk.Data.ReadCommits(), func(c disk.Commit) bool {
				return c.Group == leader.Group && uint64(c.End) == leader.High()
			})
		})
	}
}

func TestVanishedEndOfALog(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.machines[2].stop()
	w.publishNamed(acked, "first", "second")
	w.awaitCommitsNoted()
	w.machines[0].kill()
	w.machines[1].zeroFrom("first")
	w.machines[1].start()
	w.machines[2].start()
	w.staysLeaderless(time.Minute)
	w.recoversWith(acked)

	w.publishNamed(acked, "third", "fourth")
	w.awaitCommitsNoted()
	for _, m := range w.machines {
		m.zeroFrom("third")
	}
	w.checkLost(acked, "third", "fourth")
}

// The logs end with an entry that they do not know to be committed, and the vanished entries have a later term.
func TestVanishedEndAcrossAnElection(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first", "second")
	leader := w.leader("a")
	w.ok(leader.replica(1, 0).Raft.Group().Transfer(w.ctx, w.machines[leader.id%3].node().Self), "transfer")
	w.publishNamed(acked, "third")
	w.awaitCommitsNoted()
	for _, m := range w.machines {
		m.zeroFrom("second")
	}
	w.checkLost(acked, "second", "third")
}

// Each replica repairs a part of its hole, and only the rest is reported.
func TestEndsVanishUnevenly(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first", "record-1", "record-2", "record-3")
	w.awaitCommitsNoted()
	for _, m := range w.machines {
		m.zeroFrom(fmt.Sprint("record-", m.id))
	}
	w.heal()
	w.awaitFinding("Offsets 3 to 3", "nodes 1, 2 and 3", "tidewire partition dismiss a 0")
	if all := w.leadersCatalog().Streams[1].Partitions[0].Losses; len(all) != 1 || all[0].Start != 3 {
		t.Errorf("the losses are %+v, want only offset 3", all)
	}
	w.checkLost(acked, "record-3")
}

func TestWholeLogVanishes(t *testing.T) {
	for _, victims := range []int{2, 3} {
		w, acked := newCluster(t, 3), ledger{}
		w.create(&adminv1.Stream{Name: "a"})
		w.publishNamed(acked, "first")
		w.awaitCommitsNoted()
		for _, m := range w.machines[:victims] {
			m.kill()
			m.zero(m.frames("partitions/")[0])
		}
		w.checkLost(acked, namesOf(acked)[:victims-2]...)
	}
}

// The copy has a record that was erased since, and no replica remembers an erasure that has ended.
func TestOldPartitionDirectoryIsRefused(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	for _, key := range []string{"ann", "bob"} {
		must(w.connect().Publish(w.ctx, client.Message{Subject: "a", Key: []byte(key), Value: []byte("secret of " + key)}))
	}
	w.publishNamed(acked, "kept")
	w.eraseKey("ann", "secret of ann")
	m := w.machines[0]
	old := m.disk.Files().Image(1)
	w.eraseKey("bob", "secret of bob")
	m.stop()
	for _, name := range m.disk.Files().Files() {
		if strings.HasPrefix(name, "partitions/1/") {
			m.disk.Files().Delete(name)
		}
	}
	for _, name := range old.Files() {
		if strings.HasPrefix(name, "partitions/1/") {
			m.disk.Files().WriteFile(name, old.ReadFile(name))
		}
	}
	refusals := 0
	m.mayExit = func(err error) bool {
		refusals++
		return strings.Contains(err.Error(), "partitions/1 is an old copy")
	}
	m.start()
	w.await("refusal", time.Minute, func() error {
		if refusals < 10 {
			return errors.Join(errors.New("the node runs on the old copy"), w.erased("secret"))
		}
		return nil
	})
	m.loseDisk()
	w.recoversWith(acked)
	w.ok(w.erased("secret"), "erase")
}

// The note about the earlier replica is not on the disk any more when the new log begins.
func TestReturningReplicaIsNoOldCopy(t *testing.T) {
	w, acked := newCluster(t, 4), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishMore(w.connect(), "a", 200, acked)
	w.awaitCommitsNoted()
	m := w.machines[0]
	m.disk.Files().WriteFile("partitions.seen", m.disk.Files().ReadFile("partitions.seen")) // as the kernel does in time
	w.placeOn("a", 2, 3, 4)
	w.ok(m.node().Catalog.MoveReplicas(w.ctx, []catalog.Move{{Group: 1, Target: []uint64{1, 2, 3}}}), "move")
	w.catch("entry", patience, 100*time.Microsecond, func() bool {
		p := m.replica(1, 0)
		return p != nil && p.Raft.Log().Bounds().Last > 0
	})
	image := m.disk.Snapshot()
	image.files = m.disk.Files().Image(0)
	m.cutPower()
	m.disk.Restore(image)
	w.recoversWith(acked)
}
