package test

import (
	"encoding/json"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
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

// pause stops a process for a time.
func (r *testCluster) pause(s *harness.Server, d time.Duration) {
	s.Signal(syscall.SIGSTOP)
	<-time.After(d)
	s.Signal(syscall.SIGCONT)
}

// member is a node as `cluster status` shows it.
type member struct {
	ID         uint64 `json:"id"`
	Address    string `json:"address"`
	Role       string `json:"role"`
	Leads      int    `json:"leads"`
	Partitions int    `json:"partitions"`
	Drained    bool   `json:"drained"`
	Slow       bool   `json:"slow"`
}

// nodes returns the nodes of the cluster, ordered by number.
func (r *testCluster) nodes() []member {
	r.t.Helper()
	var now struct{ Nodes []member }
	if err := json.Unmarshal([]byte(r.Tidewire("cluster", "status", "-o", "json")), &now); err != nil {
		r.t.Fatal(err)
	}
	return now.Nodes
}

// until waits for something that a node does by itself.
func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	again := time.NewTicker(50 * time.Millisecond)
	defer again.Stop()
	for deadline := time.Now().Add(harness.Timeout); !done(); <-again.C {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", harness.Timeout, what)
		}
	}
}
