//go:build sim

package consume_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
)

// After one record from a clock that was a year ahead, delays and TTLs work on every replica and with a new leader.
func TestDelayAndTTLAfterWrongTime(t *testing.T) {
	t.Parallel()
	var clock WrongClock
	nodes := StartCluster(t, 3, clock.Use)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "jobs"})
	leader := LeaderOf(t, nodes, st)
	others := slices.DeleteFunc(slices.Clone(nodes), func(n *node.Node) bool { return n == leader })
	j := connectJobs(t, others[0])
	clock.YearAhead(func() { j.add("", "wrong", 0) })
	for _, ttl := range []time.Duration{time.Millisecond, time.Hour} {
		if _, err := j.Publish(j.ctx, client.Message{Subject: "jobs", Value: []byte(ttl.String()), TTL: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range nodes {
		Eventually(t, "the short TTL is over", func() bool { return slices.Equal(FetchAll(t, n, st), []string{"wrong", "1h0m0s"}) })
	}
	Eventually(t, "a read from now on gets no older record", func() bool {
		got, err := j.Fetch(j.ctx, "jobs", 0, client.FromTime(time.Now()))
		return err == nil && len(got.Records) == 0
	})
	StopNode(t, leader)
	j.add("", "later", time.Hour)
	j.add("", "soon", time.Millisecond)
	j.join()
	for _, want := range []string{"wrong", "1h0m0s", "soon"} {
		j.next(want)
	}
	if c := Examined(t, others[0]).Consumers[0]; time.Until(c.NextDue.AsTime()) > 2*time.Hour || c.Lag.Oldest.AsTime().After(time.Now()) {
		t.Errorf("the queue is %v", c)
	}
}
