//go:build long

package test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestClusterKill kills nodes with SIGKILL under load: usually a leader, sometimes a follower, several nodes or all. While more than half
// of the nodes run, producers must get acknowledgements before the killed nodes are back.
func TestClusterKill(t *testing.T) {
	t.Parallel()
	kills := harness.Count(t, "TIDEWIRE_KILLS", 10)
	rng := rand.New(rand.NewPCG(harness.Seed(t), 20))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Nodes: harness.Count(t, "TIDEWIRE_NODES", 3)}), rng, nil).startLoad()
	for range kills {
		r.await(1 + rng.Int64N(3000))
		leader := r.Leader(r.journal, rng.Uint32N(r.journal.Partitions))
		others := r.Others(leader)
		rng.Shuffle(len(others), func(i, k int) { others[i], others[k] = others[k], others[i] })
		targets := []*harness.Server{leader}
		switch half := len(r.Nodes) / 2; rng.IntN(8) {
		case 0:
			targets = r.Nodes
		case 1:
			targets = append(targets, others[:half]...) // more than half
		case 2:
			if half > 0 {
				targets = others[:half]
			}
		}
		for _, s := range targets {
			s.Kill()
		}
		if len(targets) <= (len(r.Nodes)-1)/2 {
			r.await(1000)
		}
		r.Start(targets...)
		if err := r.journal.CheckLast(targets[0].Address()); err != nil {
			t.Fatal(err)
		}
	}
	v := r.finish()
	report(t, "SIGKILL in a cluster", r.journal, "%d kills, %d records acknowledged, 0 lost", kills, v.Acked)
}

// TestClusterPause stops the process of a leader with SIGSTOP for some time. When the process goes on, another node leads in a newer epoch.
func TestClusterPause(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 21))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rng, nil).startLoad()
	longest := time.Duration(harness.Count(t, "TIDEWIRE_PAUSE_SECONDS", 4)) * time.Second
	for pause := 100 * time.Millisecond; pause <= longest; pause *= 2 {
		r.await(1 + rng.Int64N(1000))
		r.pause(r.Leader(r.journal, rng.Uint32N(r.journal.Partitions)), pause)
	}
	v := r.finish()
	report(t, "SIGSTOP of a leader", r.journal, "for up to %v, %d records acknowledged, 0 lost", longest, v.Acked)
}

// TestClusterRestart restarts one node after the other with SIGTERM under load, like an upgrade. No publish may fail.
func TestClusterRestart(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 22))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rng, nil).startLoad()
	for range 2 {
		for _, s := range r.Nodes {
			r.await(1000)
			s.Stop()
			r.await(1000)
			s.Start()
		}
	}
	v := r.finish()
	report(t, "two restarts of each node", r.journal, "%d records acknowledged, 0 lost", v.Acked)
}
