//go:build sim

package sim

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func (m *machine) setReplicas(stream string, count uint8) error {
	_, err := m.node().Catalog.UpdateStream(m.w.ctx, stream, catalog.StreamUpdate{Replicas: &count})
	return err
}

func holdFloor(_ *machine, c *env.Config) { c.MaxFormat = catalog.FloorFormat }

// checkFormat checks the data format of the running nodes, and that their disks keep older builds out.
func (w *world) checkFormat(want int) {
	w.t.Helper()
	mark := map[int]string{catalog.FloorFormat: `"format": 3`, catalog.NewestFormat: `"format": 4`}[want]
	for _, m := range w.machines {
		if m.node() == nil {
			continue
		}
		state := m.node().Catalog.State()
		identity := string(m.disk.Files().Image(0).ReadFile(disk.IdentityFile))
		if state.Format != want || state.EarlierFormat != catalog.FloorFormat-1 || !strings.Contains(identity, mark) {
			w.t.Errorf("node %d has format %d after %d, and %s; want format %d", m.id, state.Format, state.EarlierFormat, identity, want)
		}
	}
}

// staysAtFloor checks that the newest format does not begin, and that the admin API says why.
func (w *world) staysAtFloor(why string) {
	w.t.Helper()
	time.Sleep(5 * time.Second)
	err := w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		_, err := adminv1.NewUpgradeServiceClient(c).UpgradeCluster(ctx, &adminv1.UpgradeClusterRequest{})
		return err
	})
	if err == nil || !strings.Contains(err.Error(), why) {
		w.t.Errorf("the upgrade: %v, want %q", err, why)
	}
	w.checkFormat(catalog.FloorFormat)
}

func TestFormatBeginsByItself(t *testing.T) {
	w := newWorld(t)
	w.configure = holdFloor
	w.boot(3)
	check := w.storeRecords(3)
	first, second, last := w.machines[0], w.machines[1], w.machines[2]
	w.staysAtFloor("cluster.max-format of this node")

	w.configure = nil
	first.restart()
	last.restart()
	w.staysAtFloor("cluster.max-format of node 2")
	last.stop() // it may be rolled back meanwhile
	second.restart()
	w.staysAtFloor("node 3 does not answer")

	last.start()
	w.await("start", patience, last.started)
	w.checkFormat(catalog.NewestFormat)
	w.configure = holdFloor // too late
	for _, m := range w.machines {
		m.cutPower()
	}
	w.heal()
	w.await("restart", time.Minute, w.complete)
	w.checkFormat(catalog.NewestFormat)
	check()
}

// No node starts after the removal, so only the leader of the catalog can notice.
func TestFormatBeginsWhenTheLastOldNodeLeaves(t *testing.T) {
	w := newWorld(t)
	w.configure = holdFloor
	w.boot(4)
	w.machines[3].stop()
	w.configure = nil
	for _, m := range w.machines[:3] {
		m.restart()
	}
	w.staysAtFloor("node 4")
	_, err := w.machines[0].node().Catalog.RemoveNode(w.ctx, 4, 0)
	w.ok(err, "remove")
	w.until("the format has begun", func() bool { return w.leadersCatalog().Format == catalog.NewestFormat })
}

// A new node begins with the newest format. With the setting, it does so when it loses the setting.
func TestFormatOfNewNode(t *testing.T) {
	for limit, want := range map[int]int{0: catalog.NewestFormat, catalog.FloorFormat: catalog.FloorFormat} {
		w := newWorld(t)
		w.configure = func(_ *machine, c *env.Config) {
			c.Secret = ""
			c.MaxFormat = limit
		}
		w.boot(1)
		w.checkFormat(want)
		w.configure = nil
		w.machines[0].restart()
		w.checkFormat(catalog.NewestFormat)
		w.boot(2)
		w.checkFormat(catalog.NewestFormat)
	}
}

func TestCrashInUpgrade(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.configure = holdFloor
		p.boot(3)
		check := p.storeRecords(3)
		p.configure = nil
		p.machines[0].restart()
		p.machines[1].restart()
		last := p.machines[2]
		last.stop()
		p.interrupt(last, last.start)
		check()
	})
}

// eb67400 stores no doubt for a new replica. A half-copied log names its node as the voter that it once was.
func TestUpgradeDoubtsHalfCopiedReplicas(t *testing.T) {
	w, acked := newWorld(t), ledger{}
	w.configure = func(_ *machine, c *env.Config) { c.MoveRate = 10 << 10 }
	w.boot(3)
	w.create(&adminv1.Stream{Name: "a"})
	w.publishMore(w.connect(), "a", 1000, acked)
	w.ok(w.machines[0].setReplicas("a", 1), "shrink")
	w.awaitReplicas(1)
	voter := w.leader("a")
	others := slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m == voter })
	w.ok(voter.setReplicas("a", 3), "grow")
	for _, m := range others {
		w.await("copy", time.Minute, func() error {
			if p := m.replica(1, 0); p == nil || !p.Joining.Load() || p.High() == 0 {
				return errors.New("the copy has not begun")
			}
			return nil
		})
	}
	voter.kill()
	for _, m := range others {
		m.forgetDoubt()
		m.stop()
		m.disk.Files().WriteFile(disk.StartsFile, m.disk.Files().ReadFile(disk.StartsFile)[:21]) // as that build leaves it
	}
	for _, m := range others {
		m.start()
	}
	w.staysLeaderless(time.Minute)
	w.configure = nil
	w.recoversWith(acked)
}

// forgetDoubt keeps only the term of the first partition.
func (m *machine) forgetDoubt() {
	n := m.node()
	term := uint64(m.replica(1, 0).Raft.Group().Term())
	n.Replicas.CloseMoved(n.Catalog.State().Streams[1], []int{0})
	m.w.ok(n.Disk.Stable.Forget(1), "forget")
	m.w.ok(must(n.Disk.Stable.Group(1)).SetUint64([]byte("CurrentTerm"), term), "term")
}
