//go:build sim

package sim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// resumed is the offset of the first record after a recovery that may have lost records.
const resumed = 1_000_000_000_000

// placeOn moves the first partition of a stream to some nodes, and returns their machines.
func (w *world) placeOn(stream string, nodes ...uint64) (on []*machine) {
	cat := w.machines[0].node().Catalog
	w.ok(cat.Confirm(w.ctx), "confirm")
	w.ok(cat.MoveReplicas(w.ctx, []catalog.Move{{Group: cat.State().Stream(stream).Partitions[0].Group, Target: nodes}}), "move")
	w.await("move", patience, w.complete)
	time.Sleep(5 * time.Second) // the preferred leader takes over
	for _, id := range nodes {
		on = append(on, w.machines[id-1])
	}
	return on
}

// recoverPartition previews and confirms the recovery of the first partition of a stream.
func (w *world) recoverPartition(stream string) (*adminv1.RecoverPartitionResponse, error) {
	return w.recoverThrough(w.machines[0], stream)
}

func (w *world) recoverThrough(m *machine, stream string) (got *adminv1.RecoverPartitionResponse, err error) {
	err = w.admin(m, func(ctx context.Context, c *grpc.ClientConn) (err error) {
		api := adminv1.NewPartitionServiceClient(c)
		preview := &adminv1.RecoverPartitionRequest{Stream: stream, ValidateOnly: true}
		for got, err = api.RecoverPartition(ctx, preview); got.GetChecking(); got, err = api.RecoverPartition(ctx, preview) {
			time.Sleep(100 * time.Millisecond)
		}
		if err == nil {
			got, err = api.RecoverPartition(ctx, &adminv1.RecoverPartitionRequest{Stream: stream, Etag: got.Etag})
		}
		return err
	})
	return got, err
}

func (w *world) dismissLosses(stream string) error {
	return w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		api := adminv1.NewPartitionServiceClient(c)
		got, err := api.ListLosses(ctx, &adminv1.ListLossesRequest{Stream: stream})
		if len(got.GetLosses()) > 0 {
			_, err = api.DismissLosses(ctx, &adminv1.DismissLossesRequest{Stream: stream, Losses: got.Losses})
		}
		return err
	})
}

// awaitFinding waits until `tidewire why` has a finding with all these parts.
func (w *world) awaitFinding(parts ...string) {
	w.t.Helper()
	w.await("finding", time.Minute, func() error {
		return w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
			r, err := adminv1.NewFindingServiceClient(c).Examine(ctx, &adminv1.ExamineRequest{})
			for _, f := range diagnose.FindingsOf(r.GetReport().GetFindings()) {
				if !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(f.Text(), part) }) {
					return nil
				}
			}
			return errors.Join(err, fmt.Errorf("no finding has %q: %v", parts, r.GetReport().GetFindings()))
		})
	})
}

// restored returns nil if the cluster is complete, and `cluster status --wait` would return.
func (w *world) restored() error {
	if err := w.complete(); err != nil {
		return err
	}
	return w.admin(w.machines[0], func(ctx context.Context, c *grpc.ClientConn) error {
		r, err := adminv1.NewClusterServiceClient(c).GetCluster(ctx, &adminv1.GetClusterRequest{})
		if problems := r.GetCluster().GetProblems(); len(problems) > 0 {
			return errors.New(problems[0])
		}
		return err
	})
}

func TestRecoveryOfTwoReplicas(t *testing.T) {
	for name, lose := range map[string]func(*world, *machine){
		"replaced": func(_ *world, m *machine) { m.loseDisk(); m.start() },
		"removed":  func(w *world, m *machine) { m.cutPower(); time.Sleep(10 * time.Second); w.removeNode(m.id) },
	} {
		for victim := range 2 {
			t.Run(fmt.Sprint(name, victim), func(t *testing.T) {
				w := newCluster(t, 4)
				w.create(&adminv1.Stream{Name: "a", Replicas: 2})
				on, c, acked := w.placeOn("a", 3, 4), w.connect(), ledger{}
				w.publishMore(c, "a", 10, acked)
				lose(w, on[victim])
				w.await("recovery", time.Minute, w.restored)
				if w.publishMore(c, "a", 1, acked); acked["10"].offset != 10 {
					t.Errorf("the next record is at %v", acked["10"])
				}
				w.checkStored("a", 1, acked)
				w.await("finding", 0, w.healthy)
			})
		}
	}
}

// During a move, the lost replica may have committed without the survivor.
func TestRecoveryDuringAMoveNeedsAnOperator(t *testing.T) {
	w := newCluster(t, 3)
	w.storeRecords(2)
	lost, cat := w.placeOn("a", 2, 3)[1], w.machines[0].node().Catalog
	lost.loseDisk()
	w.ok(cat.MoveReplicas(w.ctx, []catalog.Move{{Group: cat.State().Stream("a").Partitions[0].Group, Target: []uint64{1, 3}}}), "move")
	lost.start()
	time.Sleep(time.Minute)
	w.awaitFinding("node 3 has lost its copy", "tidewire partition recover a 0")
	if got := must(w.recoverPartition("a")); got.Survivor != 2 || got.NextOffset != resumed {
		t.Errorf("got %v", got)
	}
	w.await("recovery", time.Minute, w.restored)
}

func TestRecoveryIsRefused(t *testing.T) {
	w := newCluster(t, 3)
	check := w.storeRecords(3)
	w.create(&adminv1.Stream{Name: "one", Replicas: 1})
	w.placeOn("one", 3)
	refused := func(stream, want string) {
		t.Helper()
		if _, err := w.recoverPartition(stream); !strings.Contains(fmt.Sprint(err), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
	}
	leader := w.placeOn("a", 3, 2, 1)[0]
	refused("a", "has a leader")
	refused("b", "does not exist")
	leader.kill()
	for range 100 { // before, during and after the election
		refused("a", "FailedPrecondition")
		time.Sleep(20 * time.Millisecond)
	}
	refused("one", "--replace")
	check()
}

// loseMajority has nodes 4 and 5 acknowledge ten records of stream "a" without node 3, and then lose their power.
// It returns the ten records that were there before.
func (w *world) loseMajority() (kept ledger) {
	on, c, kept := w.placeOn("a", 5, 4, 3), w.connect(), ledger{}
	w.publishMore(c, "a", 10, kept)
	time.Sleep(time.Second)
	on[2].stop()
	w.publishMore(c, "a", 10, maps.Clone(kept))
	time.Sleep(10 * time.Second) // readers get them
	on[0].cutPower()
	on[1].cutPower()
	on[2].start()
	w.await("start", patience, on[2].started)
	time.Sleep(10 * time.Second)
	return kept
}

// The former majority returns with its old catalog: first behind a network partition, and then to all.
func TestRecoveryFencesFormerReplicas(t *testing.T) {
	w := newCluster(t, 5)
	w.create(&adminv1.Stream{Name: "a"})
	acked := w.loseMajority()
	w.awaitFinding("node 4 is down and node 5 is down", "tidewire partition recover a 0")
	if got := must(w.recoverPartition("a")); got.Survivor != 3 || got.EndOffset != 10 || got.NextOffset != resumed {
		t.Fatalf("got %v", got)
	}
	w.publishMore(w.connect(), "a", 5, acked)
	entries := len(w.machines[4].frames("partitions/"))
	for _, m := range w.machines[3:] {
		for _, o := range w.machines[:3] {
			w.net.Cut(m.ip, o.ip)
			w.net.Cut(o.ip, m.ip)
		}
		m.start()
	}
	time.Sleep(20 * time.Second)
	h := w.newHost()
	for _, o := range w.machines[:3] {
		w.net.Cut(h.IP, o.ip)
	}
	ctx, cancel := context.WithTimeout(w.ctx, time.Minute)
	defer cancel()
	if c, err := client.Connect(ctx, w.machines[4].address(), client.WithDialer(h.DialContext)); err == nil {
		if publishOne(c, "a")(ctx) == nil {
			t.Error("the former replicas have acknowledged a record")
		}
		h.End(true)
	}
	if len(w.machines[4].frames("partitions/")) > entries {
		t.Error("the former replicas have elected a leader")
	}
	w.heal()
	w.await("recovery", time.Minute, w.restored)
	w.placeOn("a", 4, 5, 1)
	for _, m := range w.machines {
		m.cutPower()
	}
	w.heal()
	w.await("restart", time.Minute, w.restored)
	w.awaitFinding("from offset 10 on", "continues at offset 1000000000000", "tidewire partition dismiss a 0")
	w.ok(w.dismissLosses("a"), "dismiss")
	w.await("finding", time.Second, w.healthy)
	if stored := w.checkStored("a", 1, acked); len(stored) != len(acked) {
		t.Errorf("the stream has %d records, want %d", len(stored), len(acked))
	}
}

// The former majority has kept running behind a network partition. It must not overwrite the survivor.
func TestRecoveryOutlastsAFormerLeader(t *testing.T) {
	w := newCluster(t, 5)
	w.create(&adminv1.Stream{Name: "a"})
	on, acked := w.placeOn("a", 5, 4, 3), ledger{}
	w.publishMore(w.connect(), "a", 10, acked)
	time.Sleep(time.Second)
	on[0].isolate()
	on[1].isolate()
	time.Sleep(20 * time.Second)
	must(w.recoverPartition("a"))
	w.publishMore(w.connectOnlyTo(on[2]), "a", 5, acked)
	id := on[2].node().Catalog.State().Stream("a").ID
	for range 30 { // its term passes that of the survivor
		_ = on[0].replica(id, 0).Raft.Group().Campaign()
		time.Sleep(time.Second)
	}
	w.heal()
	w.await("recovery", time.Minute, w.restored)
	w.ok(w.dismissLosses("a"), "dismiss")
	time.Sleep(time.Second)
	w.checkStored("a", 1, acked)
}

func TestCrashInRecovery(t *testing.T) {
	atEveryStep(t, func(p *crashPoint) {
		p.boot(5)
		p.create(&adminv1.Stream{Name: "a"})
		acked, survivor := p.loseMajority(), p.machines[2]
		crashed := survivor.crashAtStep(p.step, p.powerOff)
		_, _ = p.recoverPartition("a")
		p.reached = crashed()
		survivor.repair()
		survivor.start()
		if p.powerOff && within(30*time.Second, survivor.started) != nil {
			// Its last write to the catalog is torn, so it must wait until the operator replaces the lost nodes.
			p.awaitFinding("Node 3 may have lost changes of the catalog", "waits for nodes 4 and 5")
			p.machines[3].loseDisk()
			p.machines[4].loseDisk()
			p.heal()
		}
		p.await("recovery", time.Minute, func() (err error) {
			if p.machines[0].node().Catalog.State().Stream("a").Partitions[0].Generation == 0 {
				_, err = p.recoverPartition("a")
			}
			return err
		})
		p.heal()
		p.await("recovery", time.Minute, p.restored)
		p.awaitFinding("from offset 10 on", "continues at offset 1000000000000")
		p.ok(p.dismissLosses("a"), "dismiss")
		if p.publishMore(p.connect(), "a", 5, acked); acked["10"].offset != resumed {
			p.t.Errorf("the next record is at %v", acked["10"])
		}
		p.checkStored("a", 1, acked)
	})
}

func TestRecoveryOfTheOnlyReplica(t *testing.T) {
	w := newCluster(t, 3)
	w.create(&adminv1.Stream{Name: "a", Replicas: 1})
	m := w.placeOn("a", 3)[0]
	w.publishMore(w.connect(), "a", 5, ledger{})
	for round := uint64(1); round <= 2; round++ {
		m.loseDisk()
		m.start()
		w.await("recovery", time.Minute, w.restored)
		c, acked := w.connect(), ledger{}
		if w.publishMore(c, "a", 10, acked); acked["0"].offset != round*resumed {
			t.Errorf("the next record is at %v", acked["0"])
		}
		if _, err := c.Fetch(w.ctx, "a", 0, client.FromOffset(5)); !errors.Is(err, client.ErrDataLoss) {
			t.Errorf("a saved position gets %v", err)
		}
		w.awaitFinding("from offset 0 on", "only replica was replaced")
		w.ok(w.dismissLosses("a"), "dismiss")
		w.placeOn("a", 1)
		w.checkStored("a", 1, acked)
		w.placeOn("a", 3)
	}
}
