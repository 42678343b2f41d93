//go:build linux && nightly

package test

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// firstCluster is the commit of the first version with clusters.
const firstCluster = "333a04f"

// TestUpgrade replaces the version of one node after the other, under load, without a failed publish. One node goes back to the old version
// on the way. A consumer that the old version created continues with the new one.
func TestUpgrade(t *testing.T) { testUpgrade(t, firstCluster, "the first version with clusters") }

// TestUpgradeOverRelease does the same from the last build of 0.1.0.
func TestUpgradeOverRelease(t *testing.T) { testUpgrade(t, "c5d472e", "0.1.0") }

// TestRollbackWithMaxFormat upgrades all nodes under load with cluster.max-format, and returns them to 0.1.0.
func TestRollbackWithMaxFormat(t *testing.T) {
	rng := rand.New(rand.NewPCG(harness.Seed(t), 32))
	old, today := harness.Release(t, "c5d472e"), harness.Binary(t, harness.Plain)
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) { cfg.Binary = old }}), rng, nil).startLoad()
	ctx, c := harness.Context(t), harness.Connect(t, r.Addresses())
	r.Tidewire("stream", "create", "fresh", "--replicas", "3")
	r.restartWith(today, "TIDEWIRE_CLUSTER_MAX_FORMAT=14")
	publishAndConsume(ctx, t, c, "after the upgrade")
	r.Tidewire("stream", "edit", "fresh", "--replicas", "2", "--yes")
	r.Tidewire("stream", "edit", "fresh", "--replicas", "3", "--yes")
	r.Nodes[0].Kill()
	r.Nodes[0].Start()
	if status := r.Tidewire("cluster", "status", "--wait", "1m"); !strings.Contains(status, "0.1.0 (format 14), kept") {
		t.Errorf("the status promises no rollback:\n%s", status)
	}
	r.restartWith(old)
	publishAndConsume(ctx, t, c, "after the rollback")
	r.restartWith(today)
	report(t, "rollback to 0.1.0", r.journal, "%d records acknowledged, 0 lost", r.finish().Acked)
}

// TestUpgradeOneNode upgrades a node of the version before clusters while a client publishes, and makes it the first node of a cluster.
func TestUpgradeOneNode(t *testing.T) {
	rng := rand.New(rand.NewPCG(harness.Seed(t), 31))
	old := harness.NewServer(t, harness.Config{Binary: harness.Release(t, "9d583a4")})
	j := harness.NewJournal(rng.Uint64(), "old", 2)
	j.NewStream(t, old.Address())
	p := harness.StartProducer(t, j, old.Address(), harness.ProducerConfig{BatchRecords: 8, InFlight: 64 << 10})
	sub := harness.StartSubscriber(t, j, old.Address())
	await := func(n int64) {
		t.Helper()
		if err := j.AwaitAcks(j.Acks()+n, nil, harness.Timeout); err != nil {
			t.Fatal(err)
		}
	}
	await(1000)
	old.Kill()
	old.Start()
	await(1000)
	old.Stop()

	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(node int, cfg *harness.Config) {
		if node == 0 {
			cfg.Dir, cfg.Address = old.Dir(), old.Address()
		}
	}}), rng, nil).startLoad()
	await(1000)
	r.await(1000)
	p.Finish(t)
	noFailures(t, j)
	v := j.MustCheck(t, old.Address())
	if _, err := sub.AwaitAll(old.Address()); err != nil {
		t.Error(err)
	}
	harness.Report(t, "upgrade from the version before clusters", "%d records acknowledged, 0 lost", v.Acked)
	r.finish()
}
