//go:build sim

package upkeep_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Records that have a time a year ahead move to the object store and are deleted by their real age.
func TestAgeLimitsAfterWrongTime(t *testing.T) {
	t.Parallel()
	var clock WrongClock
	n := StartNode(t, t.TempDir(), clock.Use, Tiers(t.TempDir()), func(c *env.Config) { c.ClockSettle = time.Millisecond })
	short := wire.Retention{MaxAge: time.Second}
	local := CreateOn(t, n, catalog.StreamSpec{Name: "local", Retention: short})
	kept := CreateOn(t, n, catalog.StreamSpec{Name: "kept", Retention: wire.Retention{MaxAge: time.Hour}})
	tiered := CreateOn(t, n, catalog.StreamSpec{Name: "tiered", Tiering: &catalog.Tiering{After: 1000}})
	publish := func() {
		for _, st := range []*catalog.Stream{kept, local, tiered} {
			Publish(t, n, st, Message{Subject: st.Name})
		}
	}
	clock.YearAhead(publish)
	publish()
	Eventually(t, "the local records are deleted", func() bool { return ReplicaOn(t, n, local).Start() == 2 })
	Eventually(t, "the records are in the object store", func() bool { return ReplicaOn(t, n, tiered).Tier.State().End == 2 })
	if _, err := n.Catalog.UpdateStream(t.Context(), tiered.Name, catalog.StreamUpdate{Retention: &wire.Retention{MaxAge: 1100 * time.Millisecond}}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "the tiered records are deleted", func() bool { return ReplicaOn(t, n, tiered).Start() == 2 })
	if got := FetchAll(t, n, kept); len(got) != 2 {
		t.Errorf("%d young records are left", len(got))
	}
}

func TestTTLWhileOneClockIsAhead(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "sessions"})
	leader := LeaderOf(t, nodes, st)
	c, err := client.Connect(t.Context(), leader.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, ttl := range []time.Duration{time.Millisecond, time.Hour} {
		if _, err := c.Publish(t.Context(), client.Message{Subject: st.Name, Value: []byte(ttl.String()), TTL: ttl}); err != nil {
			t.Fatal(err)
		}
	}
	follower := nodes[(slices.Index(nodes, leader)+1)%3]
	StopNode(t, follower)
	var clock WrongClock
	clock.YearAhead(func() {
		follower = StartNode(t, follower.Disk.Data.Dir, brisk, clock.Use, InCluster(leader))
		Eventually(t, "only the short TTL is over", func() bool { return slices.Equal(FetchAll(t, follower, st), []string{"1h0m0s"}) })
	})
}
