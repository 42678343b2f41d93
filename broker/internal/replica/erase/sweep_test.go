package erase

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// replica is a partition with one replica. Its records have the keys 0 to 9, again and again.
type replica struct {
	*raft.Partition
	t       *testing.T
	now     time.Time
	done    chan error
	records int
}

func newReplica(t *testing.T) *replica {
	r := &replica{t: t, now: time.UnixMilli(1_700_000_000_000), done: make(chan error, 1)}
	dir := t.TempDir()
	log, err := storage.Open(storage.Config{Dir: filepath.Join(dir, "log"), Partition: 1, SegmentBytes: 16 << 10, HotBytes: -1})
	r.must(err)
	store, err := raft.OpenStable(filepath.Join(dir, "stable.db"), raft.StableOptions{})
	r.must(err)
	stable, err := store.Group(1)
	r.must(err)
	r.Partition, err = raft.StartPartition(raft.PartitionConfig{ID: 1, Server: "1.1", Log: log, Stable: stable, Fatal: func(err error) { t.Error(err) },
		Committed: func(done []*raft.Pending) { r.done <- done[0].Err }, Clock: func() time.Time { return r.now }})
	r.must(err)
	t.Cleanup(func() {
		r.Close()
		r.must(errors.Join(log.Close(), store.Close()))
	})
	<-r.Leading()
	return r
}

func (r *replica) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// publish publishes batches of ten records. If ttl is not empty, the record with the key 3 expires.
func (r *replica) publish(batches int, ttl string) {
	r.t.Helper()
	for i := range batches {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		for key := range 10 {
			var headers []wire.Header
			if key == 3 && ttl != "" {
				headers = []wire.Header{{Name: []byte(wire.TTLHeader), Value: []byte(ttl)}}
			}
			r.must(b.Append("a", fmt.Append(nil, key), make([]byte, 200), headers, 0))
		}
		r.must(r.Publish(&raft.Pending{Count: 10}, b.Finish(0, i%2 == 0)))
		r.must(<-r.done)
		r.records += 10
	}
	settled, err := r.SettleBelow(r.HighWatermark(), true)
	if r.must(err); !settled {
		r.t.Fatal("the records are not settled")
	}
}

// missing returns the offsets without a record.
func (r *replica) missing() (gone []int) {
	r.t.Helper()
	reader, next := r.Reader(0), 0
	defer reader.Close()
	for reader.Position() < r.HighWatermark() {
		entries, err := reader.Next(r.HighWatermark(), 1<<20)
		r.must(err)
		for _, e := range entries {
			r.must(raft.Records(e, func(o storage.Offset, _ *wire.Record) {
				for ; next < int(o); next++ {
					gone = append(gone, next)
				}
				next++
			}))
		}
	}
	for ; next < r.records; next++ {
		gone = append(gone, next)
	}
	return gone
}

func noPause(int64) error { return nil }

// thirds returns the offsets of the records with the key 3 below an offset.
func thirds(below int) (all []int) {
	for o := 3; o < below; o += 10 {
		all = append(all, o)
	}
	return all
}

// A sweep stops when the disk is full, or when the node does, and goes on later.
func TestSweep(t *testing.T) {
	r := newReplica(t)
	r.publish(100, "")
	room, stop := 0, errors.New("the node stops")
	cfg := Config{Partition: r.Partition, Erasures: []Erasure{New("e", "", []byte("3"), 500)}, Pause: noPause,
		Room: func(int64) bool { room--; return room >= 0 }}
	s := NewSweep(cfg)
	if err := s.Run(); !errors.Is(err, ErrNoRoom) || len(r.missing()) != 0 {
		t.Errorf("on a full disk: %v, %v are gone", err, r.missing())
	}
	room = 1
	if err := s.Run(); !errors.Is(err, ErrNoRoom) || len(r.missing()) == 0 || len(r.missing()) == 50 {
		t.Errorf("with room for one segment: %v, %v are gone", err, r.missing())
	}
	room = 1000
	r.must(s.Run())
	if !slices.Equal(r.missing(), thirds(500)) {
		t.Errorf("%v are gone", r.missing())
	}
	cfg.Erasures, cfg.Pause = []Erasure{New("f", "a", nil, 1000)}, func(int64) error { return stop }
	if err := NewSweep(cfg).Run(); err != nil && !errors.Is(err, stop) {
		t.Error(err)
	}
	cfg.Pause = noPause
	r.must(NewSweep(cfg).Run())
	if len(r.missing()) != 1000 {
		t.Errorf("%d are gone", len(r.missing()))
	}
}

// Records go when their time is over, and many small segments become one.
func TestExpiry(t *testing.T) {
	r := newReplica(t)
	r.publish(10, "1000")
	r.publish(10, "60000")
	for range 2 * minMergeSegments {
		r.publish(1, "")
	}
	x, at := NewExpiry(r.Partition, nil, noPause), r.now.UnixMilli()
	for _, step := range []struct {
		after int64
		gone  []int
	}{{999, nil}, {1000, thirds(100)}, {59_999, thirds(100)}, {60_000, thirds(200)}} {
		r.must(x.Run(at + step.after))
		if got := r.missing(); !slices.Equal(got, step.gone) {
			t.Errorf("after %d ms %v are gone, want %v", step.after, got, step.gone)
		}
	}
	for range 3 {
		r.must(x.Run(at + 60_000))
	}
	if n := len(r.Log().Settled()); n > minMergeSegments || !slices.Equal(r.missing(), thirds(200)) {
		t.Errorf("%d segments are left, and %v are gone", n, r.missing())
	}
}
