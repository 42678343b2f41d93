//go:build linux && nightly

package test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestFailover measures the time from SIGKILL of a leader to the next acknowledgement, under load and with the default settings.
func TestFailover(t *testing.T) {
	kills := harness.Count(t, "TIDEWIRE_KILLS", 50)
	rng := rand.New(rand.NewPCG(harness.Seed(t), 33))
	r := newTestCluster(t, harness.NewCluster(t, harness.ClusterConfig{}), rng, nil).startLoad()
	probe := harness.NewJournal(rng.Uint64(), "probe", 1)
	probe.NewStream(t, r.Addresses())
	c := harness.Connect(t, r.Addresses())
	publish := func() client.Ack {
		ack, err := c.Publish(harness.Context(t), client.Message{Subject: probe.Stream})
		if err != nil {
			t.Fatal(err)
		}
		return ack
	}
	var waits []time.Duration
	for len(waits) < kills {
		r.await(1 + rng.Int64N(3000))
		before := publish()
		leader := r.Leader(probe, 0)
		killed := time.Now()
		leader.Kill()
		if publish().Epoch > before.Epoch { // otherwise the node had just passed its leadership on
			waits = append(waits, time.Since(killed).Round(time.Millisecond))
		}
		r.Start(leader)
	}
	v := r.finish()
	slices.Sort(waits)
	harness.Report(t, "next ack after SIGKILL of the leader", "%d kills: %v (median), %v (p99); %d records acknowledged, 0 lost",
		kills, waits[kills/2], waits[kills*99/100], v.Acked)
}
