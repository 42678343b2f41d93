//go:build linux && nightly

package test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/test/harness"
)

// firstCluster is the commit of the first version with clusters.
const firstCluster = "333a04f"

// TestUpgrade replaces the version of one node after the other, under load, without a failed publish. One node goes back to the old version
// on the way. A consumer that the old version created continues with the new one.
func TestUpgrade(t *testing.T) { testUpgrade(t, firstCluster, "the first version with clusters") }

func testUpgrade(t *testing.T, commit, name string) {
	rng := rand.New(rand.NewPCG(harness.Seed(t), 30))
	old, today := harness.Release(t, commit), harness.Binary(t, harness.Plain)
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) { cfg.Binary = old }}), rng, nil).startLoad()
	ctx := harness.Context(t)
	c := harness.Connect(t, r.Addresses())
	if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "fresh", Replicas: 3}); err != nil {
		t.Fatal(err)
	}
	publishAndConsume(ctx, t, c, "before")
	replace := func(s *harness.Server, binary string) {
		r.await(1000)
		s.Stop()
		s.Use(binary)
		r.await(1000)
		s.Start()
	}
	replace(r.Nodes[0], today)
	replace(r.Nodes[0], old)
	for i, s := range r.Nodes {
		replace(s, today)
		publishAndConsume(ctx, t, c, fmt.Sprint("after upgrade ", i+1))
	}
	v := r.finish()
	report(t, "upgrade from "+name, r.journal, "%d records acknowledged, 0 lost", v.Acked)
}

// TestUpgradeFromPrevious upgrades the nodes of the previous build one at a time, under load and with default settings.
func TestUpgradeFromPrevious(t *testing.T) { testUpgrade(t, "c5d472e", "the previous build") }

// TestRollback upgrades all nodes under load with cluster.max-format, and returns them to the previous build.
func TestRollback(t *testing.T) {
	rng := rand.New(rand.NewPCG(harness.Seed(t), 32))
	old, today := harness.Release(t, "c5d472e"), harness.Binary(t, harness.Plain)
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) { cfg.Binary = old }}), rng, nil).startLoad()
	ctx, c := harness.Context(t), harness.Connect(t, r.Addresses())
	r.Tidewire("stream", "create", "fresh", "--replicas", "3")
	restartAll := func(binary string, env ...string) {
		for _, s := range r.Nodes {
			r.await(1000)
			s.Stop()
			s.Use(binary)
			s.UseEnv(append(env, harness.ClusterEnv()...))
			s.Start()
		}
	}
	restartAll(today, "TIDEWIRE_CLUSTER_MAX_FORMAT=14")
	publishAndConsume(ctx, t, c, "after the upgrade")
	r.Tidewire("stream", "edit", "fresh", "--replicas", "2", "--yes")
	r.Tidewire("stream", "edit", "fresh", "--replicas", "3", "--yes")
	r.Nodes[0].Kill()
	r.Nodes[0].Start()
	if status := r.Tidewire("cluster", "status", "--wait", "1m"); !strings.Contains(status, "rollback: possible to c5d472e, kept") {
		t.Errorf("the status promises no rollback:\n%s", status)
	}
	restartAll(old)
	publishAndConsume(ctx, t, c, "after the rollback")
	restartAll(today)
	report(t, "rollback to the previous build", r.journal, "%d records acknowledged, 0 lost", r.finish().Acked)
}

// publishAndConsume publishes a value, which must be the next one that a durable consumer gets.
//
// An old node does not say whether another member has had the partition. If the leader changes before the commit, the member therefore loses
// its place, and the value may come again. Then publishAndConsume does the same with a further value.
func publishAndConsume(ctx context.Context, t *testing.T, c *client.Client, value string) {
	t.Helper()
	in, err := c.Consumer(ctx, "readers", "fresh")
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	for uncommitted := []string(nil); ; uncommitted, value = append(uncommitted, value), value+", again" {
		if _, err := c.Publish(ctx, client.Message{Subject: "fresh", ID: value, Value: []byte(value)}); err != nil {
			t.Fatal(err)
		}
		for rec, err := range in.All(ctx) {
			if err == nil && string(rec.Value) == value {
				break
			}
			if err != nil || !slices.Contains(uncommitted, string(rec.Value)) {
				t.Fatalf("got %q, %v; want %q", rec.Value, err, value)
			}
		}
		if err := in.CommitAll(ctx); err == nil {
			return
		} else if !errors.Is(err, client.ErrNotHeld) {
			t.Fatal(err)
		}
	}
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
