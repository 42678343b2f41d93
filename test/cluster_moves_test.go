//go:build long

package test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestClusterMoves stops all nodes and starts them at new addresses. Each node gets only the address of the first one. The first node
// stopped before the others, so it cannot lead, but the others must find each other through it.
func TestClusterMoves(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 26))
	c := harness.NewCluster(t, harness.ClusterConfig{})
	j := harness.NewJournal(rng.Uint64(), "replicated", 3)
	j.Replicas = len(c.Nodes)
	j.NewStream(t, c.Addresses())
	p := harness.StartProducer(t, j, c.Addresses(), harness.ProducerConfig{BatchRecords: 8, InFlight: 64 << 10})
	await := func() {
		if err := j.AwaitAcks(j.Acks()+1000, nil, harness.Timeout); err != nil {
			t.Fatal(err)
		}
	}
	await()
	c.Nodes[0].Kill()
	await()
	p.Finish(t)
	c.Nodes[1].Stop()
	c.Nodes[2].Kill()

	seed := harness.FreeAddress(t)
	for i, old := range c.Nodes {
		cfg := harness.Config{Dir: old.Dir(), Address: seed, Env: harness.ClusterEnv(), Flags: []string{"--join", seed}, Manual: true}
		if i > 0 {
			cfg.Address = harness.FreeAddress(t)
		}
		c.Nodes[i] = harness.NewServer(t, cfg)
	}
	began := time.Now()
	c.Start(c.Nodes...)
	for partition := range j.Partitions {
		c.Leader(j, partition)
	}
	took := time.Since(began)
	v := c.MustCheck(j)
	harness.Report(t, "new addresses for all nodes", "leaders after %v; %d records acknowledged, 0 lost", took.Round(time.Millisecond), v.Acked)
}
