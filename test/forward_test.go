//go:build long

package test

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"
	"testing"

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
	var begun atomic.Int64
	progress := make(chan struct{}, 1)
	start := func() (kill func()) {
		worker := exec.Command(os.Args[0], harness.Certificates(t))
		worker.Env, worker.Stderr = append(os.Environ(), bookkeeperAt+"="+cluster.Addresses()), os.Stderr
		_, inErr := worker.StdinPipe()
		out, outErr := worker.StdoutPipe()
		if err := errors.Join(inErr, outErr, worker.Start()); err != nil {
			t.Fatal(err)
		}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for lines := bufio.NewScanner(out); lines.Scan(); {
				begun.Add(1)
				select {
				case progress <- struct{}{}:
				default:
				}
			}
		}()
		return func() {
			_ = worker.Process.Kill()
			<-ended
			if _ = worker.Wait(); worker.ProcessState.Exited() {
				t.Error("a worker has ended by itself")
			}
		}
	}
	workers := []func(){start(), start()}
	defer func() {
		for _, kill := range workers {
			kill()
		}
	}()

	want := make(map[string]int)
	for round := range rounds {
		busy := begun.Load() + 1 + rng.Int64N(perRound/2)
		for i := range perRound {
			from, to, amount := fmt.Sprint("account-", rng.IntN(10)), fmt.Sprint("account-", rng.IntN(10)), 1+rng.IntN(1000)
			want[from] -= amount
			want[to] += amount
			m := client.Message{Subject: []string{"bank.queue", "bank.positions"}[i%2], Key: []byte(from), Value: fmt.Appendln(nil, from, to, amount)}
			if err := c.PublishAsync(ctx, m, nil); err != nil {
				t.Fatal(err)
			}
		}
		for begun.Load() < busy {
			select {
			case <-progress:
			case <-ctx.Done():
				t.Fatalf("round %d: the workers have stopped after %d transfers", round, begun.Load())
			}
		}
		var leader *harness.Server
		if round%3 != 0 { // the leader of the transfers, or of their results
			leader = cluster.Leader(streams[round%3-1], rng.Uint32N(2))
			leader.Kill()
		}
		workers[round%2]()
		if workers[round%2] = start(); leader != nil {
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
	for _, name := range []string{"workers", "readers"} { // until then, a transfer may come again
		awaitFinished(t, cluster, name)
	}
	for partition := range uint32(2) {
		rest, err := c.Fetch(ctx, "ledger", partition, client.Linearizable())
		if entries -= int(rest.HighWatermark); err != nil {
			t.Fatal(err)
		}
	}
	if entries != 0 {
		t.Errorf("the ledger has %d entries too many", -entries)
	}
	t.Logf("%d transfers, %d more deliveries", rounds*perRound, begun.Load()-rounds*perRound)
}

// awaitFinished waits until a consumer has no records left.
func awaitFinished(t *testing.T, cluster *harness.Cluster, name string) {
	t.Helper()
	for ctx := harness.Context(t); ; {
		var shown struct {
			Lag     struct{ Records int }
			Unknown int `json:"unknown_partitions"`
		}
		said := cluster.Tidewire("consumer", "show", name, "--json")
		if err := json.Unmarshal([]byte(said), &shown); err != nil || ctx.Err() != nil {
			t.Fatalf("%v: %s", err, said)
		}
		if shown.Lag.Records+shown.Unknown == 0 {
			return
		}
	}
}
