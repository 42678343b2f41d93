//go:build long

package test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestForward has workers move amounts between accounts, while they and the leaders are killed. At the end, each transfer has exactly two entries
// in the ledger, and each account has the right sum.
func TestForward(t *testing.T) {
	t.Parallel()
	const rounds, perRound = 6, 400
	rng := rand.New(rand.NewPCG(harness.Seed(t), 44))
	cluster := harness.NewCluster(t, harness.ClusterConfig{})
	streams := []*harness.Journal{harness.NewJournal(0, "bank", 2), harness.NewJournal(0, "ledger", 2)}
	for _, j := range streams {
		j.Replicas, j.Dial = len(cluster.Nodes), harness.Secure(j.Dial)
		j.NewStream(t, cluster.Addresses())
	}
	ctx, c := harness.Context(t), harness.Connect(t, cluster.Addresses(), client.WithDialer(streams[0].Dial))
	crew := newCrew(t, cluster)
	workers := []*crewMember{crew.start(), crew.start()}

	want := make(map[string]int)
	for round := range rounds {
		busy := crew.begun.Load() + 1 + rng.Int64N(perRound/2)
		for i := range perRound {
			from, to, amount := fmt.Sprint("account-", rng.IntN(10)), fmt.Sprint("account-", rng.IntN(10)), 1+rng.IntN(1000)
			want[from] -= amount
			want[to] += amount
			m := client.Message{Subject: []string{"bank.queue", "bank.positions"}[i%2], Key: []byte(from), Value: fmt.Appendln(nil, from, to, amount)}
			if err := c.PublishAsync(ctx, m, nil); err != nil {
				t.Fatal(err)
			}
		}
		crew.await(ctx, busy)
		var leader *harness.Server
		if round%3 != 0 { // the leader of the transfers, or of their results
			leader = cluster.Leader(streams[round%3-1], rng.Uint32N(2))
			leader.Kill()
		}
		workers[round%2].kill()
		workers[round%2] = crew.start()
		if leader != nil {
			cluster.Start(leader)
		}
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}

	ledger, err := c.Subscribe(ctx, "ledger", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	defer ledger.Close()
	got, entries := make(map[string]int), 0
	for entry, err := range ledger.All(ctx) {
		if err != nil {
			t.Fatalf("after %d entries: %v", entries, err)
		}
		amount, _ := strconv.Atoi(string(entry.Value))
		got[string(entry.Key)] += amount
		if entries++; entries == 2*rounds*perRound {
			break
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("the accounts have %v, want %v", got, want)
	}
	awaitFinished(t, ctx, cluster, "workers", "readers") // until then, a transfer may come again
	for partition := range uint32(2) {
		rest, err := c.Fetch(ctx, "ledger", partition, client.Linearizable())
		if entries -= int(rest.HighWatermark); err != nil {
			t.Fatal(err)
		}
	}
	if entries != 0 {
		t.Errorf("the ledger has %d entries too many", -entries)
	}
	t.Logf("%d transfers, %d more deliveries", rounds*perRound, crew.begun.Load()-rounds*perRound)
}

// awaitFinished waits until each of the consumers in turn has no records left.
func awaitFinished(t *testing.T, ctx context.Context, cluster *harness.Cluster, names ...string) {
	t.Helper()
	poll := time.NewTicker(200 * time.Millisecond)
	defer poll.Stop()
	for len(names) > 0 {
		var shown struct {
			Lag     struct{ Records int }
			Unknown int `json:"unknown_partitions"`
		}
		said := cluster.Tidewire("consumer", "show", names[0], "--json")
		if err := json.Unmarshal([]byte(said), &shown); err != nil || ctx.Err() != nil {
			t.Fatalf("%v: %s", err, said)
		}
		if shown.Lag.Records+shown.Unknown == 0 {
			names = names[1:]
		} else {
			<-poll.C
		}
	}
}
