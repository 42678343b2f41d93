//go:build sim

package sim

import (
	"errors"
	"slices"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// crashAndCorrupt corrupts an entry on all nodes, which take no snapshot before.
func (w *world) crashAndCorrupt(text string) {
	w.cutAllPower()
	for _, m := range w.machines {
		m.corruptText(text)
	}
}

// Acks name their consumer by an id, which counts the consumers that were created before.
func TestAcksOfALostConsumerReachNoOther(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		w, acked := newCluster(t, nodes), ledger{}
		w.create(&adminv1.Stream{Name: "a"})
		c := w.connect()
		doomed := must(c.Queue(w.ctx, "doomed", "a"))
		w.ok(must(c.Queue(w.ctx, "idle", "a")).Close(), "close")
		w.publishNamed(acked, "job")
		must(doomed.Fetch(w.ctx, 1, time.Minute))[0].Ack()
		w.ok(doomed.Close(), "ack")
		w.crashAndCorrupt("\x06doomed") // with its length, as only the partition has it
		for want := range uint64(2) {   // new acks count, also after the next crash
			w.checkLost(acked)
			idle := must(w.connect().Queue(w.ctx, "idle", "a"))
			job := must(idle.Fetch(w.ctx, 1, time.Minute))[0]
			if job.Ack(); job.Offset != want {
				t.Fatalf("%d nodes: the queue continues at offset %d, want %d", nodes, job.Offset, want)
			}
			w.ok(idle.Close(), "ack")
			w.cutAllPower()
		}
	}
}

// Only that entry says where in object storage the records are.
func TestTieredRecordsOutliveTheirLostEntry(t *testing.T) {
	w, objects, acked := newWorld(t), t.TempDir(), ledger{}
	w.configure = func(_ *machine, c *env.Config) { c.TieringStore = objects }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a", Tiering: &adminv1.Tiering{LocalBytes: 1}})
	for c := w.connect(); w.leader("a").replica(1, 0).Raft.Log().Bounds().Segments < 2; {
		w.publishMore(c, "a", 1, acked)
	}
	w.await("tiering", time.Minute, func() error {
		if slices.ContainsFunc(w.machines, func(m *machine) bool { return m.replica(1, 0).Raft.Log().Bounds().Start == 0 }) {
			return errors.New("a node has all records on its disk")
		}
		return nil
	})
	w.crashAndCorrupt(`{"add":`)
	w.recoversWith(acked)
}

func TestCatalogSkipsALostEntryWithoutACommand(t *testing.T) {
	w := newCluster(t, 3)
	first := w.machines[0].node()
	noOp := first.Disk.CatalogLog.Bounds().Last + 1
	w.ok(first.Catalog.Group().Transfer(w.ctx, w.machines[1].node().Self), "transfer")
	w.create(&adminv1.Stream{Name: "a"})
	if e := must(first.Disk.CatalogLog.Header(noOp)); hraft.LogType(e.Type) != hraft.LogNoop {
		t.Fatalf("entry %d is not the first one of a term", noOp)
	}
	w.cutAllPower()
	for _, m := range w.machines {
		frames := m.frames("catalog/")
		m.flip(frames[slices.IndexFunc(frames, func(f frame) bool { return f.index() == noOp })], 0)
	}
	w.recoversWith(ledger{})
}
