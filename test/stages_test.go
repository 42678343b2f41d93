//go:build long

package test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/raft"
)

// TestForwardStages sends transfers through two stages of Forward, while workers and nodes are killed. In the middle,
// the second stage stops with jobs half done, until other traffic has displaced all ids of the ledger. One of its workers
// is only frozen, and then forwards late. At the end, the ledger has each posting exactly once.
func TestForwardStages(t *testing.T) {
	t.Parallel()
	const rounds, accounts, partitions = 8, 10_000, 2
	perRound := harness.Count(t, "TIDEWIRE_TRANSFERS", 40_000) / rounds
	outage := time.Duration(harness.Count(t, "TIDEWIRE_OUTAGE_SECONDS", 8)) * time.Second
	rng := rand.New(rand.NewPCG(harness.Seed(t), 120))
	cluster := harness.NewCluster(t, harness.ClusterConfig{})
	var streams []*harness.Journal
	for _, name := range []string{"transfers", "postings", "ledger"} {
		j := harness.NewJournal(0, name, partitions)
		j.Replicas = len(cluster.Nodes)
		j.Dial = harness.Secure(j.Dial)
		j.NewStream(t, cluster.Addresses())
		streams = append(streams, j)
	}
	ctx, cancel := context.WithTimeout(t.Context(), outage+4*harness.Timeout+time.Duration(perRound)*10*time.Millisecond)
	defer cancel()
	c := harness.Connect(t, cluster.Addresses(), client.WithDialer(streams[0].Dial))
	stages := []string{"split", "split", "post", "post"}
	crews := map[string]*crew{"split": newCrew(t, cluster, stageIs+"=split"), "post": newCrew(t, cluster, stageIs+"=post")}
	var workers []*crewMember
	for _, stage := range stages {
		workers = append(workers, crews[stage].start())
	}

	want := make(map[int]int)
	for round := range rounds {
		for i := range perRound {
			from, to, amount := rng.IntN(accounts), rng.IntN(accounts), 1+rng.IntN(1000)
			want[from] -= amount
			want[to] += amount
			m := client.Message{Subject: "transfers", Key: fmt.Append(nil, from), Value: fmt.Append(nil, round*perRound+i, from, to, amount)}
			if err := c.PublishAsync(ctx, m, nil); err != nil {
				t.Fatal(err)
			}
		}
		crews["post"].await(ctx, int64(2*round*perRound+1+rng.IntN(perRound)))
		if round == rounds/2 {
			workers[2].signal(syscall.SIGSTOP)
			workers[3].kill()
			displaceIDs(t, ctx, c, partitions, outage)
			workers[3] = crews["post"].start()
			awaitFinished(t, ctx, cluster, "post", "post-group")
			displaceIDs(t, ctx, c, partitions, 0)
			workers[2].signal(syscall.SIGCONT)
			continue
		}
		leader := cluster.Leader(streams[round%len(streams)], rng.Uint32N(partitions))
		leader.Kill()
		victim := round % len(workers)
		workers[victim].kill()
		workers[victim] = crews[stages[victim]].start()
		cluster.Start(leader)
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}
	awaitFinished(t, ctx, cluster, "split", "post", "post-group")

	got := make(map[int]int)
	copies := make([]int, 2*rounds*perRound)
	for partition := range uint32(partitions) {
		for next, end := uint64(0), uint64(1); next < end; {
			page, err := c.Fetch(ctx, "ledger", partition, client.FromOffset(next), client.Linearizable())
			if err != nil {
				t.Fatal(err)
			}
			next = page.Next
			end = page.HighWatermark
			for _, entry := range page.Records {
				var posting, account, amount int
				if entry.Subject != "ledger" {
					continue
				}
				if _, err := fmt.Sscan(string(entry.Value), &posting, &account, &amount); err != nil {
					t.Fatal(err)
				}
				copies[posting]++
				got[account] += amount
			}
		}
	}
	if fewest, most := slices.Min(copies), slices.Max(copies); fewest != 1 || most != 1 || !maps.Equal(got, want) {
		t.Errorf("the ledger has a posting %d to %d times, or wrong sums", fewest, most)
	}
	t.Logf("%d transfers; the queues have delivered %d transfers and %d postings",
		rounds*perRound, crews["split"].begun.Load(), crews["post"].begun.Load())
}

// displaceIDs publishes records with ids to the ledger: as many as a partition remembers, and then a few at a time
// until the duration has passed.
func displaceIDs(t *testing.T, ctx context.Context, c *client.Client, partitions int, lasts time.Duration) {
	began := time.Now()
	pace := time.NewTicker(10 * time.Millisecond)
	defer pace.Stop()
	for i := 0; i < partitions*raft.MaxIDs || time.Since(began) < lasts; i++ {
		if i >= partitions*raft.MaxIDs {
			<-pace.C
		}
		m := client.Message{Subject: "ledger.others", ID: fmt.Sprint(began.UnixNano(), i), Placement: client.ToPartition(uint32(i % partitions))}
		if err := c.PublishAsync(ctx, m, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.Flush(ctx); err != nil {
		t.Fatal(err)
	}
}
