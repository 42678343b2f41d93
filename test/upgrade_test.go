//go:build linux && nightly

package test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/test/harness"
)

// TestUpgrade replaces the version of one node after the other, under load, without a failed publish. Until the cluster uses something new, a
// node can go back to its old version. After that the node refuses to start with the old version, and loses nothing by the attempt.
func TestUpgrade(t *testing.T) {
	for _, from := range []struct {
		commit, name string
		unknown      client.Message // the old version does not know such records
		refused      bool           // while a node has the old version, the cluster refuses them
	}{
		{"fd9ba1e", "first version with clusters", client.Message{ID: "one"}, true},
		{"2e74677", "last version without consumers", client.Message{ID: "one"}, true},
		{"0a2c6b9", "first version with consumers", client.Message{TTL: time.Hour}, false}, // an old leader takes the TTL for any other header
	} {
		t.Run(from.commit, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(harness.Seed(t), 30))
			old, today := harness.Release(t, from.commit), harness.Binary(t, harness.Plain)
			r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) { cfg.Binary = old }}), rng, nil).startLoad()
			ctx := harness.Context(t)
			c := harness.Connect(t, r.Addresses())
			if _, err := c.CreateStream(ctx, client.StreamConfig{Name: "fresh", Replicas: 3}); err != nil {
				t.Fatal(err)
			}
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
				m := from.unknown
				m.Subject, m.Value = "fresh", []byte("one")
				if upgraded := i == len(r.Nodes)-1; upgraded || from.refused {
					if _, err := c.Publish(ctx, m); upgraded && err != nil || !upgraded && !errors.Is(err, client.ErrUnsupported) {
						t.Errorf("a new kind of record after %d upgrades: %v", i+1, err)
					}
				}
			}
			consumeOne(ctx, t, c)
			s := r.Nodes[rng.IntN(len(r.Nodes))]
			s.Stop()
			s.Use(old)
			if err := s.TryStart(); err == nil || !strings.Contains(err.Error(), "version") {
				t.Errorf("the old version after the use of a new function: %v", err)
			}
			s.Use(today)
			s.Start()
			v := r.finish()
			report(t, "upgrade from the "+from.name, r.journal, "%d records acknowledged, 0 lost", v.Acked)
		})
	}
}

func consumeOne(ctx context.Context, t *testing.T, c *client.Client) {
	t.Helper()
	in, err := c.Consumer(ctx, "readers", "fresh")
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	for rec, err := range in.All(ctx) {
		if err != nil || string(rec.Value) != "one" {
			t.Fatalf("%q, %v", rec.Value, err)
		}
		break
	}
	if err := in.Commit(ctx); err != nil {
		t.Fatal(err)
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
