package test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/proto/wire"
)

// TestDamage changes bytes in the segments of a stopped node. After its start the node must not return the damaged records, but an error
// with their exact range. It must return all other records, and accept new ones.
func TestDamage(t *testing.T) {
	seed := harness.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 7))
	s := harness.NewServer(t, harness.Config{})
	j := harness.NewJournal(seed, "damage", 1)
	j.NewStream(t, s.Address())
	p := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{BatchRecords: 20, InFlight: 512 << 10})
	await(t, j, s, 30_000)
	p.Finish(t)
	high := uint64(j.MustCheck(t, s.Address()).Records)
	s.Stop()

	segments, err := filepath.Glob(filepath.Join(s.Dir(), "partitions", "*", "*.seg"))
	if err != nil || len(segments) == 0 {
		t.Fatalf("no segments below %s: %v", s.Dir(), err)
	}
	flips := 0
	for _, name := range segments {
		flips += flip(t, rng, name)
	}
	s.Start()

	r, err := harness.DialReader(s.Address())
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	info, err := r.Stream(j.Stream)
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Partitions[0]; got.HighWatermark != high || got.Start != 0 {
		t.Fatalf("the damaged partition has offsets %d to %d, before the damage 0 to %d", got.Start, got.HighWatermark, high)
	}
	read, lost, ranges := survey(t, j, r, info.ID, 0, high)
	if read+lost != high {
		t.Errorf("%d records read, %d reported as lost, of %d", read, lost, high)
	}
	if ranges == 0 || ranges > flips || lost == high {
		t.Errorf("%d bytes changed: %d ranges with %d of %d records reported as lost", flips, ranges, lost, high)
	}
	harness.Report(t, "damage on disk", "%d bytes changed in %d segments: %d ranges with %d of %d records reported as lost, no wrong record returned",
		flips, len(segments), ranges, lost, high)

	more := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{})
	await(t, j, s, 1000)
	more.Finish(t)
	noFailures(t, j)
}

// survey reads a partition and skips the damaged ranges. Each record that the node returns must have been published at that offset.
func survey(t *testing.T, j *harness.Journal, r *harness.Reader, stream uint64, partition uint32, high uint64) (read, lost uint64, ranges int) {
	t.Helper()
	for at := uint64(0); at < high; {
		err := r.Each(stream, partition, at, high, func(offset uint64, rec *wire.Record) error {
			at = offset + 1
			read++
			return j.Published(offset, partition, rec)
		})
		if err == nil {
			break
		}
		var e *wire.Error
		if !errors.As(err, &e) || e.Code != wire.CodeDataLoss {
			t.Fatalf("after offset %d: %v", at, err)
		}
		if e.Value <= at || e.Value > high {
			t.Fatalf("the node says that the damage at offset %d ends at %d, but the partition has %d records", at, e.Value, high)
		}
		lost, ranges, at = lost+e.Value-at, ranges+1, e.Value
	}
	return read, lost, ranges
}

// flip changes some bytes in the written part of a segment, but not near its end. Damage at the end looks like a write that a crash has cut
// off.
func flip(t *testing.T, rng *rand.Rand, name string) (flips int) {
	t.Helper()
	b, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	end := len(b)
	for end > 0 && b[end-1] == 0 { // the unwritten part of a segment is zero
		end--
	}
	if end < 128<<10 {
		return 0
	}
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for range 2 {
		at := 8<<10 + rng.IntN(end-64<<10)
		if _, err := f.WriteAt([]byte{b[at] ^ byte(1<<rng.IntN(8))}, int64(at)); err != nil {
			t.Fatal(err)
		}
		flips++
	}
	return flips
}
