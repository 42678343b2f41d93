//go:build long

package test

import (
	"bytes"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/storage"
)

// TestClusterRepair changes bytes in the segments of two of three nodes under load, on one of them while it runs. Clients then read from
// these nodes, which must fetch the damaged records again by themselves. One of them is killed while it does so. In the end all nodes must
// have the same entries.
func TestClusterRepair(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(harness.Seed(t), 37))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) {
		cfg.Flags = append(cfg.Flags, "--storage-segment-bytes", "2MiB")
	}}), rng, nil)
	r.subscriber = harness.StartSubscriber(t, r.journal, r.Addresses())
	running, stopped := r.Nodes[0], r.Nodes[1]
	fast := harness.StartProducer(t, r.journal, r.Addresses(), harness.ProducerConfig{BatchRecords: 20, InFlight: 256 << 10})
	for len(sealedSegments(t, running)) < 9 || len(sealedSegments(t, stopped)) < 9 {
		r.await(1000)
	}
	fast.Finish(t)
	r.producers = append(r.producers, harness.StartProducer(t, r.journal, r.Addresses(), harness.ProducerConfig{BatchRecords: 4, InFlight: 16 << 10}))
	flips := 0
	harm := func(s *harness.Server) {
		for _, name := range sealedSegments(t, s) {
			flips += flip(t, rng, name)
		}
	}
	harm(running)
	stopped.Stop()
	harm(stopped)
	stopped.Start()

	lost := r.readFrom(running)
	if lost == 0 {
		t.Fatalf("%d bytes changed, and the node can read everything", flips)
	}
	until(t, "the first range is good again", func() bool { return strings.Contains(running.Log(), "was fetched again") })
	running.Kill()
	running.Start()
	for _, s := range []*harness.Server{running, stopped} {
		until(t, "the node can read everything", func() bool { return r.readFrom(s) == 0 })
	}
	v := r.finish()
	for _, s := range r.Nodes {
		s.Stop()
	}
	entries := r.compareLogs()
	harness.Report(t, "damage on two of three nodes", "%d bytes changed: %d records could not be read, and were fetched again; %d records acknowledged, 0 lost; %d entries are the same on all nodes",
		flips, lost, v.Acked, entries)
}

// sealedSegments returns the segments of partitions that a node no longer writes to. Only they have an index file.
func sealedSegments(t *testing.T, s *harness.Server) (names []string) {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(s.Dir(), "partitions", "*", "*.idx"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range found {
		names = append(names, strings.TrimSuffix(name, ".idx")+".seg")
	}
	return names
}

// readFrom reads all records from one node. It returns how many of them the node cannot read.
func (r *testCluster) readFrom(s *harness.Server) (lost uint64) {
	r.t.Helper()
	reader, err := harness.DialReader(s.Address())
	if err != nil {
		r.t.Fatal(err)
	}
	defer reader.Close()
	info, err := reader.Stream(r.journal.Stream)
	if err != nil {
		r.t.Fatal(err)
	}
	for number, p := range info.Partitions {
		_, not, _ := survey(r.t, r.journal, reader, info.ID, uint32(number), p.HighWatermark)
		lost += not
	}
	return lost
}

// compareLogs fails the test if the committed entries of the stopped nodes differ. It returns their number.
func (r *testCluster) compareLogs() (entries int) {
	r.t.Helper()
	dirs, err := filepath.Glob(filepath.Join(r.Nodes[0].Dir(), "partitions", "*"))
	if err != nil {
		r.t.Fatal(err)
	}
	for _, dir := range dirs {
		var logs []*storage.Log
		from, to := storage.Index(1), ^storage.Index(0)
		for _, s := range r.Nodes {
			files, err := storage.OSFS(s.Dir())
			if err != nil {
				r.t.Fatal(err)
			}
			defer files.Close()
			l, err := storage.Inspect(storage.Config{FS: files, Dir: "partitions/" + filepath.Base(dir)})
			if err != nil {
				r.t.Fatal(err)
			}
			defer l.Close()
			logs = append(logs, l)
			b := l.Bounds()
			from, to = max(from, b.First), min(to, b.Last, b.CommitHint)
		}
		for i := from; i <= to; i++ {
			var want storage.Entry
			for n, l := range logs {
				got, err := l.Entry(i)
				if err != nil {
					r.t.Fatalf("node %d: %v", n+1, err)
				}
				if n == 0 {
					want = got
				}
				if got.Index != want.Index || got.Term != want.Term || got.Type != want.Type || got.Records != want.Records || got.Base != want.Base ||
					got.Time != want.Time || !bytes.Equal(got.Payload, want.Payload) {
					r.t.Fatalf("entry %d of %s differs between nodes 1 and %d", i, dir, n+1)
				}
			}
			entries++
		}
	}
	return entries
}
