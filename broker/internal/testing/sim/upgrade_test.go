//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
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

// previousFormat is the newest format of build c5d472e.
const previousFormat = 14

// poseAsOld announces the node as one of the previous build. That lasts until it announces itself again: at its next
// start, or after it has run for a minute.
func (m *machine) poseAsOld() {
	me := m.node().Peers.Member()
	me.Formats = previousFormat
	m.w.ok(m.node().Catalog.Announce(m.w.ctx, me), "announce")
	time.Sleep(100 * time.Millisecond)
}

func (m *machine) setReplicas(stream string, count uint8) error {
	_, err := m.node().Catalog.UpdateStream(m.w.ctx, stream, catalog.StreamUpdate{Replicas: &count})
	return err
}

// placedOn returns a check that the stream "a" has its replicas on that many nodes, all of which run.
func (w *world) placedOn(count int) func() error {
	return func() error {
		st := w.machines[0].node().Catalog.State().Stream("a")
		p := st.Partitions[0]
		if p.Target != nil || len(p.Nodes) != count || slices.ContainsFunc(p.Nodes, func(id uint64) bool { return w.machines[id-1].replica(st.ID, 0) == nil }) {
			return fmt.Errorf("the partition is %+v", p)
		}
		return nil
	}
}

// saysMovesWait returns nil if the findings and the list of moves say that moves wait for an upgrade.
func (w *world) saysMovesWait() error {
	return w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		api := adminv1.NewClusterServiceClient(c)
		status := must(api.GetCluster(ctx, &adminv1.GetClusterRequest{WithFindings: true}))
		moves := must(api.ListMoves(ctx, &adminv1.ListMovesRequest{}))
		if !strings.Contains(status.String(), "moves-wait") || !strings.Contains(moves.String(), "too old") {
			return fmt.Errorf("findings %v, moves %v", status.Cluster.Findings, moves)
		}
		return nil
	})
}

func TestUpgradeRefusesMoves(t *testing.T) {
	w := newUpgradedCluster(t, 4)
	check, first := w.storeRecords(3), w.machines[0]
	w.machines[1].poseAsOld()
	cat := first.node().Catalog
	_, removal := cat.RemoveNode(w.ctx, 3, 4)
	for i, err := range []error{removal, first.setReplicas("a", 1), first.setReplicas("a", 4), cat.Rebalance(w.ctx, true)} {
		if !errors.Is(err, catalog.ErrUnsupported) || !strings.Contains(err.Error(), "node 2 is too old") {
			t.Errorf("request %d: %v", i, err)
		}
	}
	w.ok(first.setReplicas("a", 3), "no change")
	check()
}

func TestUpgradePausesOpenMove(t *testing.T) {
	w := newUpgradedCluster(t, 5)
	check, first, old := w.storeRecords(3), w.machines[0], w.machines[4]
	old.poseAsOld()
	old.kill()
	time.Sleep(time.Second)
	group := first.node().Catalog.State().Stream("a").Partitions[0].Group
	w.ok(first.node().Catalog.MoveReplicas(w.ctx, []catalog.Move{{Group: group, Target: []uint64{1, 2, 4}}}), "move")
	w.machines[1].loseDisk() // its replacement must not wait
	w.machines[1].start()
	time.Sleep(30 * time.Second)
	var members []string
	for _, m := range first.node().Replicas.Group(group).Members() {
		members = append(members, fmt.Sprint(m.Server, m.Voter))
	}
	if slices.Sort(members); !slices.Equal(members, []string{"1.1true", "2.2true", "3.1true"}) {
		t.Errorf("the members are %v", members)
	}
	w.await("status", time.Second, w.saysMovesWait)
	old.start()
	w.await("move", time.Minute, w.complete)
	check()
}

func TestUpgradeRemovesDeadOldNodes(t *testing.T) {
	w := newUpgradedCluster(t, 5)
	check, first := w.storeRecords(3), w.machines[0]
	for _, m := range w.machines[2:4] {
		m.poseAsOld()
		m.kill()
	}
	time.Sleep(time.Second)
	must(first.node().Catalog.RemoveNode(w.ctx, 3, 0))
	time.Sleep(10 * time.Second)
	w.await("status", time.Second, w.saysMovesWait)
	must(first.node().Catalog.RemoveNode(w.ctx, 4, 0))
	w.await("move", time.Minute, w.placedOn(3))
	check()
}

func TestUpgradeShrinksAwayFromDeadOldNode(t *testing.T) {
	w := newUpgradedCluster(t, 3)
	check := w.storeRecords(3)
	w.machines[2].poseAsOld()
	w.machines[2].kill()
	time.Sleep(time.Second)
	w.ok(w.machines[0].setReplicas("a", 2), "edit")
	w.await("move", time.Minute, w.placedOn(2))
	must(w.machines[0].node().Catalog.RemoveNode(w.ctx, 3, 0))
	check()
}

// One node with the setting holds the whole cluster back, and so does a node without a cluster.
func TestUpgradeHoldsFormatsBack(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			w, limit := newWorld(t), previousFormat
			w.upgraded = true
			w.configure = func(m *machine, cfg *env.Config) {
				if m.id == nodes {
					cfg.MaxFormat = limit
				}
				if nodes == 1 {
					cfg.Secret = ""
				}
			}
			w.boot(nodes)
			w.create(&adminv1.Stream{Name: "a", Replicas: 1})
			first, holder := w.machines[0], w.machines[nodes-1]
			restart := func(maxFormat int) {
				limit = maxFormat
				holder.stop()
				holder.start()
				w.await("restart", time.Minute, w.settled)
			}
			w.ok(first.setReplicas("a", uint8(nodes)), "edit")
			w.await("move", time.Minute, w.placedOn(nodes))
			restart(previousFormat)
			for _, err := range []error{first.node().UseFormat(catalog.FormatAges), first.node().Catalog.Use(w.ctx, catalog.NewestFormat)} {
				if !errors.Is(err, catalog.ErrUnsupported) || !strings.Contains(err.Error(), "cluster.max-format") {
					t.Errorf("a newer format: %v", err)
				}
			}
			w.ok(first.node().Catalog.Use(w.ctx, previousFormat), "use")
			if r := first.node().Catalog.State().Rollback(); r.Allowed != limit || r.Max != limit || len(r.To) != 2 {
				t.Errorf("with the setting: %+v", r)
			}

			restart(0)
			w.ok(first.node().Catalog.Use(w.ctx, catalog.FormatAges), "use")
			restart(previousFormat) // too late for this format
			if r := first.node().Catalog.State().Rollback(); r.Allowed != catalog.FormatAges || len(r.To) != 1 {
				t.Errorf("after a newer format: %+v", r)
			}
		})
	}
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
