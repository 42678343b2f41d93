//go:build sim

package sim

import (
	"testing"
	"time"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// leaderAndFollowers returns three nodes with stream a, in that order.
func leaderAndFollowers(t *testing.T) (w *world, acked ledger, leader, second, third *machine) {
	w, acked = newCluster(t, 3), ledger{}
	w.create(&adminv1.Stream{Name: "a"})
	w.publishNamed(acked, "first")
	leader = w.leader("a")
	return w, acked, leader, w.machines[leader.id%3], w.machines[(leader.id+1)%3]
}

// beginWrite leaves the beginning of a write after the last entry of a log, as a kill does.
func (m *machine) beginWrite(dir string) {
	frames := m.frames(dir)
	last := frames[len(frames)-1]
	f := must(m.disk.Files().Open(last.file))
	defer f.Close()
	must(f.WriteAt([]byte("an unfinished write"), int64(last.position+len(last.bytes))))
}

func TestFormerLeaderBoundsTheDoubt(t *testing.T) {
	for name, tear := range map[string]func(*machine){
		"not acked":   func(m *machine) { m.beginWrite("partitions/") },
		"acked":       func(m *machine) { m.corruptHeader("precious") },
		"catalog too": func(m *machine) { m.beginWrite("partitions/"); m.beginWrite("catalog/") },
	} {
		t.Run(name, func(t *testing.T) {
			w, acked, leader, follower, absent := leaderAndFollowers(t)
			w.ok(w.leaderOfCatalog().handCatalogTo(leader), "transfer")
			absent.stop()
			w.publishNamed(acked, "precious")
			follower.kill()
			tear(follower)
			time.Sleep(20 * time.Second)
			w.staysLeaderless(time.Second)
			follower.start()
			w.catch("a leader", 20*time.Second, 100*time.Millisecond, func() bool { return leader.replica(1, 0).Raft.Group().Leader() != "" })
			w.publishNamed(acked, "without the third node")
			w.recoversWith(acked)
		})
	}
}

func (m *machine) handCatalogTo(to *machine) error {
	if m == to {
		return nil
	}
	catalog := m.node().Catalog
	return catalog.Group().Transfer(m.w.ctx, catalog.State().Nodes[uint64(to.id)].Server())
}

// In each case, only the node that is down has a record that the follower has acked and forgotten.
func TestNoBoundFromAReplicaThatCannotKnow(t *testing.T) {
	forget := func(m *machine) {
		m.kill()
		m.corruptHeader("precious")
	}
	t.Run("a leader that has restarted and lost the entry", func(t *testing.T) {
		w, acked, leader, follower, keeper := leaderAndFollowers(t)
		w.publishNamed(acked, "precious")
		keeper.kill()
		forget(follower)
		forget(leader)
		leader.start()
		follower.start()
		w.staysLeaderless(time.Minute)
		w.recoversWith(acked)
	})
	t.Run("a follower of that term", func(t *testing.T) {
		w, acked, leader, follower, lagging := leaderAndFollowers(t)
		lagging.isolate()
		w.publishNamed(acked, "precious")
		leader.kill()
		forget(follower)
		w.net.Heal()
		follower.start()
		w.staysLeaderless(time.Minute)
		w.recoversWith(acked)
	})
	t.Run("the leader of an earlier term", func(t *testing.T) {
		w, acked, earlier, follower, keeper := leaderAndFollowers(t)
		earlier.isolate()
		time.Sleep(20 * time.Second)
		w.publishNamed(acked, "precious")
		keeper.kill()
		forget(follower)
		w.net.Heal()
		follower.start()
		w.staysLeaderless(time.Minute)
		w.recoversWith(acked)
	})
}
