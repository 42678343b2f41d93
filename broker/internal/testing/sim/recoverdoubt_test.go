//go:build sim

package sim

import (
	"errors"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// withoutNode3 has nodes 2 and 3 acknowledge something alone, and corrupts a text on node 2. Node 3 never returns.
func (w *world) withoutNode3(acknowledge func(), corrupt string) {
	w.machines[0].stop()
	acknowledge()
	w.cutAllPower()
	w.machines[1].corruptText(corrupt)
	w.machines[0].start()
	w.machines[1].start()
	time.Sleep(2 * time.Minute)
}

func TestRecoveryOfAReplicaInDoubt(t *testing.T) {
	for _, corrupt := range []string{"in-the-middle", "last-write"} {
		t.Run(corrupt, func(t *testing.T) {
			w, acked := newCluster(t, 3), ledger{}
			w.create(&adminv1.Stream{Name: "a"})
			w.publishNamed(acked, "first")
			w.withoutNode3(func() { w.publishNamed(acked, "in-the-middle", "good", "last-write") }, corrupt)
			w.awaitFinding("wait for node 3", "tidewire partition recover a 0")
			if got := must(w.recoverPartition("a")); got.Survivor != 2 {
				t.Errorf("got %v", got)
			}
			w.publishNamed(acked, "after")
			w.machines[2].loseDisk()
			w.heal()
			time.Sleep(time.Minute)
			want := map[uint64]string{}
			for id, at := range acked {
				want[at.offset] = id
			}
			w.ok(w.keptOrReported(w.connect(), "a", want), "read")
			w.ok(w.dismissLosses("a"), "dismiss")
			w.await("recovery", patience, w.restored)
			w.await("finding", patience, w.healthy)
		})
	}
}

func TestRecoveryIsNamedForACatalogInDoubt(t *testing.T) {
	w := newCluster(t, 3)
	w.withoutNode3(func() {
		must(w.connect().CreateStream(w.ctx, client.StreamConfig{Name: "precious", Replicas: 1}))
	}, "precious")
	w.awaitFinding("waits for node 3", "tidewire cluster recover")
}

// Node 1 lags, but has the only good copies of two records: one that nobody has read on the survivor, and one after
// corruption that cannot be repaired.
func TestRecoveryKeepsGoodCopiesOfDiscardedReplicas(t *testing.T) {
	w, acked := newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "unread")
	w.publishMore(w.connect(), "a", 100, acked)
	w.publishNamed(acked, "doomed", "between", "later")
	w.machines[0].cutPower()
	w.publishNamed(acked, "last")
	w.cutAllPower()
	w.machines[0].corruptText("doomed")
	for _, text := range []string{"doomed", "later"} {
		w.machines[1].corruptText(text)
	}
	w.machines[0].start()
	w.machines[1].start()
	for _, m := range w.machines[:2] {
		w.await("start", time.Minute, m.started)
	}
	w.awaitFinding("wait for node 3", "tidewire partition recover a 0")
	must(w.machines[0].node().Placer.PlanRecovery(w.ctx, 1)) // a preview long before
	time.Sleep(10 * time.Minute)
	unread := w.machines[1].entryWith("unread")
	segment := must(w.machines[1].disk.Files().Open(unread.file))
	w.ok(errors.Join(errorOf(segment.WriteAt([]byte("bad!"), int64(unread.position))), segment.Close()), "corrupt")
	if got := must(w.recoverPartition("a")); got.Survivor != 2 || got.CorruptRanges != 1 {
		t.Errorf("the preview is %v", got)
	}
	w.ok(w.dismissLosses("a"), "dismiss")
	w.publishNamed(acked, "after")
	delete(acked, "doomed")
	stored, _ := w.readAround(w.machines[1])
	w.ok(stored.covers(acked), "lost")
}
