//go:build linux && faults

package test

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestPowerCut cuts the power of a node's disk again and again, under load. After each cut it reads everything back. A file system has
// several cuts.
func TestPowerCut(t *testing.T) { powerCuts(t, powerLoad{"power cuts under load", 3, 256 << 10}) }

// TestPowerCutManyPartitions does the same with small writes, which share the write-ahead log.
func TestPowerCutManyPartitions(t *testing.T) {
	powerCuts(t, powerLoad{"power cuts with 100 partitions", 100, 16 << 10})
}

type powerLoad struct {
	name       string
	partitions uint32
	inFlight   int // bytes of each producer
}

func powerCuts(t *testing.T, load powerLoad) {
	t.Parallel()
	cuts := harness.Count(t, "TIDEWIRE_POWER_CUTS", 15)
	const perImage = 5
	seed := harness.Seed(t)
	var acked, deleted atomic.Int64
	t.Run("cuts", func(t *testing.T) {
		for done := 0; done < cuts; done += perImage {
			t.Run(fmt.Sprintf("from cut %d", done+1), func(t *testing.T) {
				t.Parallel()
				a, d := cutImage(t, load, rand.New(rand.NewPCG(seed, 1<<32+uint64(done))), min(perImage, cuts-done))
				acked.Add(int64(a))
				deleted.Add(int64(d))
			})
		}
	})
	if !t.Failed() {
		harness.Report(t, load.name, "%d cuts, %d records acknowledged, 0 lost (retention deleted %d)", cuts, acked.Load(), deleted.Load())
	}
}

// cutImage cuts the power of one file system n times. One stream keeps everything. The other keeps little, so the node reuses its segment
// files: frames that an earlier segment left in such a file must never count as new ones.
func cutImage(t *testing.T, load powerLoad, rng *rand.Rand, n int) (acked, deleted int) {
	volume := harness.NewVolume(t, 1<<30)
	s := harness.NewServer(t, harness.Config{Dir: filepath.Join(volume.Dir(), "data")})
	long := harness.NewJournal(rng.Uint64(), "power", load.partitions)
	brief := harness.NewJournal(rng.Uint64(), "brief", 2)
	brief.MaxBytes = 256 << 10
	journals := []*harness.Journal{long, brief}
	var producers []*harness.Producer
	for _, j := range journals {
		j.NewStream(t, s.Address())
		for _, records := range []int{1, 64} {
			producers = append(producers, harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{BatchRecords: records, InFlight: load.inFlight}))
		}
	}
	var streams []string // created right before a cut
	for i := range n {
		await(t, long, s, rng.Int64N(1<<rng.Uint64N(14))) // up to 8,191, but often only a few
		if rng.IntN(3) == 0 {
			streams = append(streams, makeStream(t, s, i))
		}
		cutPower(volume, s)
		if rng.IntN(3) == 0 { // cut the power once more during recovery
			s.StartUntil(rng.Int64N(60))
			cutPower(volume, s)
		}
		s.Start()
		for _, j := range journals {
			v, err := j.Check(s.Address())
			if err == nil {
				err = v.Err()
			}
			if err != nil {
				t.Fatalf("after cut %d of this file system: %v", i+1, err)
			}
			t.Logf("cut %d, %s: %d acknowledged, %d read, %d deleted by retention", i+1, j.Stream, v.Acked, v.Records, v.Deleted)
		}
		haveStreams(t, s, streams)
	}
	for _, p := range producers {
		p.Finish(t)
	}
	for _, j := range journals {
		v := j.MustCheck(t, s.Address())
		noFailures(t, j)
		acked, deleted = acked+v.Acked, deleted+v.Deleted
	}
	s.Stop()
	volume.Unmount()
	return acked, deleted
}

// makeStream creates a stream. After its acknowledgement the stream must survive every power cut.
func makeStream(t *testing.T, s *harness.Server, i int) string {
	t.Helper()
	name := fmt.Sprintf("cut-%d", i)
	c := harness.Connect(t, s.Address())
	if _, err := c.CreateStream(harness.Context(t), client.StreamConfig{Name: name, Partitions: 2}); err != nil {
		t.Fatalf("create stream %s: %v", name, err)
	}
	_ = c.Close()
	return name
}

func haveStreams(t *testing.T, s *harness.Server, names []string) {
	t.Helper()
	c := harness.Connect(t, s.Address())
	for _, name := range names {
		if _, err := c.Stream(harness.Context(t), name); err != nil {
			t.Fatalf("a created stream is missing: %v", err)
		}
	}
	_ = c.Close()
}

// cutPower cuts the power of the node and its disk at the same moment, and mounts the disk again.
func cutPower(volume *harness.Volume, s *harness.Server) {
	s.Freeze()
	volume.Cut()
	s.End()
	volume.Unmount()
	volume.Mount()
}

// TestPowerCutSelfCheck cuts the power of a node that never calls fsync. The check must find that acknowledged records are lost. Otherwise
// TestPowerCut proves nothing.
func TestPowerCutSelfCheck(t *testing.T) {
	t.Parallel()
	seed := harness.Seed(t)
	for attempt := range 5 {
		volume := harness.NewVolume(t, 1<<30)
		s := harness.NewServer(t, harness.Config{Variant: harness.NoSync, Dir: filepath.Join(volume.Dir(), "data")})
		j := harness.NewJournal(seed+uint64(attempt), "power", 3)
		j.NewStream(t, s.Address())
		volume.Sync() // so that the node and its stream survive, and only records are lost
		p := harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{BatchRecords: 16})
		await(t, j, s, 5000)
		s.Freeze()
		volume.Cut()
		p.Abort() // it would wait forever, because its acknowledged records are lost
		s.End()
		volume.Unmount()
		volume.Mount()
		if err := s.TryStart(); err != nil {
			t.Logf("without fsync the node did not start: %v", err)
			continue // everything is lost, but the check has not found it
		}
		v, err := j.Check(s.Address())
		if err != nil {
			t.Logf("without fsync: %v", err)
			continue
		}
		if v.Lost > 0 && v.Err() != nil {
			harness.Report(t, "power cut without fsync", "the check found %d of %d acknowledged records lost", v.Lost, v.Acked)
			return
		}
		t.Logf("cut %d: none of %d acknowledged records is lost", attempt+1, v.Acked)
	}
	t.Fatal("a node that never calls fsync lost no acknowledged record in five power cuts: TestPowerCut cannot fail")
}
