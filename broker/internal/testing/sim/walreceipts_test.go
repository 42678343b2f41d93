//go:build sim

package sim

import (
	"fmt"
	"testing"
	"time"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// doomedInWAL returns a world without power. Stream a has a record "doomed", after which another stream has written.
// The last writes have the records with these names.
func doomedInWAL(t *testing.T, nodes int, replicas uint32, last ...string) (*world, ledger) {
	w, acked := newCluster(t, nodes), ledger{}
	w.create(&adminv1.Stream{Name: "a", Replicas: replicas})
	w.create(&adminv1.Stream{Name: "other"})
	w.await("WAL", time.Minute, w.walsRun)
	later := publishOne(w.connect(), "other")
	w.ok(later(w.ctx), "publish")
	w.publishNamed(acked, "first", "doomed")
	w.ok(later(w.ctx), "publish")
	w.publishNamed(acked, last...)
	w.cutAllPower()
	for _, m := range w.machines {
		m.disk.Files().Delete("partitions.seen")
	}
	return w, acked
}

// changeEachWAL is changeWAL for all machines with a replica of stream a.
func (w *world) changeEachWAL(text string, change func(block []byte, at int)) {
	for _, m := range w.machines {
		if m.disk.Files().ReadFile("partitions/1/manifest") != nil {
			m.changeWAL(text, change)
		}
	}
}

func TestLossInsideTheWAL(t *testing.T) {
	for name, harm := range map[string]func([]byte, int){
		"header": func(b []byte, _ int) { b[70] ^= 1 },
		"block":  func(b []byte, _ int) { clear(b) },
	} {
		for _, nodes := range []int{1, 3} {
			t.Run(fmt.Sprint(name, " on all of ", nodes), func(t *testing.T) {
				w, acked := doomedInWAL(t, nodes, uint32(nodes))
				w.changeEachWAL("doomed", harm)
				w.checkLost(acked, "doomed")
			})
		}
		t.Run(name+" on two of 3", func(t *testing.T) {
			w, acked := doomedInWAL(t, 3, 3)
			for _, m := range w.machines[:2] {
				m.changeWAL("doomed", harm)
				m.start()
			}
			w.staysLeaderless(10 * time.Second)
			w.recoversWith(acked)
		})
	}
}

// The only replica also has a torn last write, which says nothing about the corrupt entry before it.
func TestLossInsideTheWALBeforeATornWrite(t *testing.T) {
	w, acked := doomedInWAL(t, 3, 1, "torn-write")
	for _, text := range []string{"doomed", "torn-write"} {
		w.changeEachWAL(text, func(b []byte, _ int) { clear(b[:512]) })
	}
	w.heal()
	w.await("recovery", time.Minute, w.settled)
	w.publishNamed(acked, "next")
	if _, lost := w.readAround(w.leader("a")); len(lost) != 1 || lost[0] != acked["doomed"].offset {
		t.Errorf("the offsets %v are reported as lost, of %v", lost, acked)
	}
}
