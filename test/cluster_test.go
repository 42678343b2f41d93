package test

import (
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/test/harness"
)

// testCluster is a cluster with one replicated stream. Under load, clients publish through all faults, and one Fetcher reads from each
// node.
type testCluster struct {
	*harness.Cluster
	t          *testing.T
	journal    *harness.Journal
	rng        *rand.Rand
	producers  []*harness.Producer
	fetchers   []*harness.Fetcher
	subscriber *harness.Subscriber
}

// newTestCluster creates a stream with a replica on each node. If dial is nil, the clients use the network of this process.
func newTestCluster(t *testing.T, c *harness.Cluster, rng *rand.Rand, dial client.DialFunc) *testCluster {
	t.Helper()
	j := harness.NewJournal(rng.Uint64(), "replicated", 3)
	j.Replicas = len(c.Nodes)
	if dial != nil {
		j.Dial = dial
	}
	j.Dial = harness.Secure(j.Dial)
	j.NewStream(t, c.Addresses())
	return &testCluster{Cluster: c, t: t, journal: j, rng: rng}
}

// startLoad starts producers and readers.
func (r *testCluster) startLoad() *testCluster {
	r.t.Helper()
	r.subscriber = harness.StartSubscriber(r.t, r.journal, r.Addresses())
	for _, records := range []int{1, 8, 32} {
		r.producers = append(r.producers, harness.StartProducer(r.t, r.journal, r.Addresses(), harness.ProducerConfig{BatchRecords: records, InFlight: 64 << 10}))
	}
	for _, s := range r.Nodes {
		r.fetchers = append(r.fetchers, harness.StartFetcher(r.t, r.journal, s.Address()))
	}
	return r
}

// await waits for n more acknowledgements.
func (r *testCluster) await(n int64) {
	r.t.Helper()
	if err := r.journal.AwaitAcks(r.journal.Acks()+n, nil, harness.Timeout); err != nil {
		r.t.Fatal(err)
	}
}

// checkRunning fails the test if a node has ended.
func (r *testCluster) checkRunning() {
	r.t.Helper()
	for i, s := range r.Nodes {
		if !s.Running() {
			r.t.Fatalf("node %d has ended with exit code %d", i+1, s.ExitCode())
		}
	}
}

// finish stops the load and checks everything: no publish has failed, and all nodes have each record that was acknowledged or that a reader
// received.
func (r *testCluster) finish() *harness.Result {
	r.t.Helper()
	r.checkRunning()
	r.await(1)
	for _, p := range r.producers {
		p.Finish(r.t)
	}
	for _, w := range r.fetchers {
		w.Finish(r.t)
	}
	noFailures(r.t, r.journal)
	v := r.MustCheck(r.journal)
	if _, err := r.subscriber.AwaitAll(r.Nodes[0].Address()); err != nil {
		r.t.Error(err)
	}
	return v
}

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

// report reports a figure, and adds how long producers waited for new leaders.
func report(t *testing.T, name string, j *harness.Journal, format string, args ...any) {
	t.Helper()
	if o := j.Outages(); len(o) > 0 {
		format += "; %d changes of leader, producers waited %v (median), %v (p99), %v (longest)"
		args = append(args, len(o))
		for _, i := range []int{len(o) / 2, len(o) * 99 / 100, len(o) - 1} {
			args = append(args, o[i].Round(time.Millisecond))
		}
	}
	harness.Report(t, name, format, args...)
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

// pause stops a process for a time.
func (r *testCluster) pause(s *harness.Server, d time.Duration) {
	s.Signal(syscall.SIGSTOP)
	<-time.After(d)
	s.Signal(syscall.SIGCONT)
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
