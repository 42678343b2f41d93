package test

import (
	"math/rand/v2"
	"slices"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// minInFlight is how many batches must be in flight when the node is killed.
const minInFlight = 64

// TestKill kills a node with SIGKILL again and again, under load. The same clients are used throughout: they must reconnect, send again
// what was not acknowledged, and go on.
func TestKill(t *testing.T) {
	t.Parallel()
	kills := harness.Count(t, "TIDEWIRE_KILLS", 10)
	seed := harness.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	s := harness.NewServer(t, harness.Config{})
	j := harness.NewJournal(seed, "kill", 3)
	j.NewStream(t, s.Address())
	subscriber := harness.StartSubscriber(t, j, s.Address())
	var producers []*harness.Producer
	for i, records := range []int{1, 4, 16, 64} {
		cfg := harness.ProducerConfig{BatchRecords: records, Tap: true}
		if i == 3 {
			cfg.Options = []client.Option{client.WithCompression()}
		}
		producers = append(producers, harness.StartProducer(t, j, s.Address(), cfg))
	}

	var inFlight []int // batches in flight at each kill
	for attempts := 0; len(inFlight) < kills; attempts++ {
		if attempts >= 3*kills {
			t.Fatalf("of %d kills only %d met %d batches in flight", attempts, len(inFlight), minInFlight)
		}
		// Usually the node has served many records. Sometimes it has only just started.
		after := 500 + rng.Int64N(8000)
		if rng.IntN(5) == 0 {
			after = 1 + rng.Int64N(50)
		}
		await(t, j, s, after)
		for total(producers) < minInFlight {
			await(t, j, s, 1)
		}
		s.Kill()
		n := 0
		for _, p := range producers {
			m, err := p.Tap.AwaitDown(harness.Timeout)
			if err != nil {
				t.Fatal(err)
			}
			n += m
		}
		if n >= minInFlight { // otherwise the node answered before the signal, and the kill does not count
			inFlight = append(inFlight, n)
		}
		if rng.IntN(3) == 0 { // kill it once more during recovery
			s.StartUntil(rng.Int64N(60))
			s.End()
		}
		s.Start()
		if err := j.CheckLast(s.Address()); err != nil {
			t.Fatalf("after kill %d: %v", attempts+1, err)
		}
	}

	await(t, j, s, 1)
	for _, p := range producers {
		p.Finish(t)
	}
	v := j.MustCheck(t, s.Address())
	seen, err := subscriber.AwaitAll(s.Address())
	if err != nil {
		t.Fatal(err)
	}
	s.Stop()
	s.Start()
	j.MustCheck(t, s.Address())
	noFailures(t, j)
	slices.Sort(inFlight)
	harness.Report(t, "SIGKILL under load", "%d kills with %d to %d batches in flight (median %d), %d records acknowledged, 0 lost, %d others stored; a subscriber received %d, each once",
		len(inFlight), inFlight[0], inFlight[len(inFlight)-1], inFlight[len(inFlight)/2], v.Acked, v.Unacked, seen)
}

// await waits for n more acknowledgements.
func await(t *testing.T, j *harness.Journal, s *harness.Server, n int64) {
	t.Helper()
	if err := j.AwaitAcks(j.Acks()+n, s.Exited(), harness.Timeout); err != nil {
		t.Fatal(err)
	}
}

func total(producers []*harness.Producer) (n int) {
	for _, p := range producers {
		n += p.Tap.InFlight()
	}
	return n
}

// noFailures fails the test if a publish has failed.
func noFailures(t *testing.T, j *harness.Journal) {
	t.Helper()
	for _, err := range j.Failures() {
		t.Errorf("publish: %v", err)
	}
}
