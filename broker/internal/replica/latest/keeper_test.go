//go:build !race

package latest

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// world is a partition with one replica, its Keeper, and what the newest records must be.
type world struct {
	t      testing.TB
	dir    string
	now    time.Time
	cfg    Config
	log    *storage.Log
	stable *raft.StableStore
	part   *raft.Partition
	keeper *Keeper
	done   chan error

	next    uint64
	history map[string][]string // values by key, the newest first; "" for a deletion
}

func newWorld(t testing.TB, cfg Config) *world {
	w := &world{t: t, dir: t.TempDir(), now: time.UnixMilli(1_700_000_000_000), done: make(chan error, 1), history: make(map[string][]string)}
	w.cfg = cfg
	w.open()
	t.Cleanup(w.close)
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) open() {
	w.t.Helper()
	var err error
	w.log, err = storage.Open(storage.Config{Dir: filepath.Join(w.dir, "log"), Partition: 1, SegmentBytes: 32 << 10, HotBytes: 16 << 10})
	w.must(err)
	w.stable, err = raft.OpenStable(filepath.Join(w.dir, "stable.db"), raft.StableOptions{})
	w.must(err)
	stable, err := w.stable.Group(1)
	w.must(err)
	w.part, err = raft.StartPartition(raft.PartitionConfig{
		ID: 1, Server: "1.1", Log: w.log, Stable: stable, Fatal: func(err error) { w.t.Error(err) },
		Committed: func(done []*raft.Pending) { w.done <- done[0].Err }, Clock: func() time.Time { return w.now },
	})
	w.must(err)
	<-w.part.Leading()
	w.keeper, err = New(w.part, w.cfg)
	w.must(err)
}

func (w *world) close() {
	w.part.Close()
	w.must(errors.Join(w.log.Close(), w.stable.Close()))
}

// put publishes one batch of records: pairs of key and value. An empty value deletes the key.
func (w *world) put(zstd bool, pairs ...string) {
	w.t.Helper()
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	for i := 0; i < len(pairs); i += 2 {
		key, value := pairs[i], pairs[i+1]
		var headers []wire.Header
		if value == "" {
			headers = []wire.Header{{Name: []byte(DeletedHeader)}}
		}
		w.must(b.Append("kv", []byte(key), []byte(value), headers, w.now.UnixMilli()))
		w.history[key] = append([]string{value}, w.history[key]...)
	}
	n := uint32(len(pairs) / 2)
	w.must(w.part.Publish(&raft.Pending{Producer: 7, Sequence: w.next, Count: n}, b.Finish(w.next, zstd)))
	w.must(<-w.done)
	w.next += uint64(n)
	w.now = w.now.Add(time.Second)
}

// values returns the values of runs with one record each, the newest first.
func (w *world) values(runs []*wire.Run) (all []string) {
	w.t.Helper()
	for _, run := range runs {
		b, rest, err := wire.NextBatch(run.Batches)
		w.must(err)
		raw, err := b.Raw(nil)
		w.must(errors.Join(b.Verify(), b.Check(raw), err))
		if len(rest) > 0 || b.Count != 1 {
			w.t.Fatalf("%d records, and %d bytes after them", b.Count, len(rest))
		}
		it, r := b.Iterate(raw), wire.Record{}
		it.Next(&r)
		all = append([]string{string(r.Value)}, all...)
	}
	return all
}

// check compares all keys with what they must be.
func (w *world) check() {
	w.t.Helper()
	keep := w.cfg.withDefaults().Keep
	for key, values := range w.history {
		runs, err := w.keeper.Get([]byte(key), "", MaxKeep)
		w.must(err)
		all := w.values(runs)
		if len(all) == 0 && values[0] == "" {
			continue // the deletion is over
		}
		for i, value := range values[:min(keep, len(values))] {
			if slices.Contains(values[:i], "") || i > 0 && i == len(all) && value == "" {
				break // a deletion may be gone, and any of the records before it
			}
			if i >= len(all) || all[i] != value {
				w.t.Errorf("%s has %d records, want %.20q at %d", key, len(all), value, i)
				break
			}
		}
	}
}

// Whatever is put and deleted, rewritten and restarted: the newest records stay.
func TestNewestRecordsStay(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			w := newWorld(t, Config{Keep: 1 + int(seed%3)*2, Grace: 2 * time.Minute})
			var removed uint64
			for range 600 {
				switch n := rng.IntN(100); {
				case n < 95:
					var pairs []string
					for range 1 + rng.IntN(6) {
						value := ""
						if rng.IntN(4) > 0 {
							value = fmt.Sprintf("%d %s", rng.Uint64(), bytes.Repeat([]byte{'v'}, rng.IntN(400)))
						}
						pairs = append(pairs, fmt.Sprintf("key-%d", rng.IntN(60)*rng.IntN(10)), value)
					}
					w.put(rng.IntN(3) == 0, pairs...)
				case n < 98:
					r, err := w.keeper.Pass()
					w.must(err)
					removed += r.Removed
				case n < 99:
					w.close()
					w.open()
				default:
					w.check()
				}
			}
			w.check()
			if removed == 0 {
				t.Error("nothing was removed")
			}
			if damage, err := w.log.Verify(); err != nil || len(damage) > 0 {
				t.Errorf("%v, %v", damage, err)
			}
			t.Logf("%d of %d records removed, %d keys", removed, w.next, w.keeper.Keys())
		})
	}
}

// The number of records that stay can change while the partition is in use.
func TestNumberOfRecordsChanges(t *testing.T) {
	w := newWorld(t, Config{Keep: 3})
	fill := func(from, to int) {
		for i := from; i < to; i++ {
			w.put(false, fmt.Sprintf("key-%d", i%20), fmt.Sprintf("%d %s", i, bytes.Repeat([]byte{'v'}, 1000)))
		}
	}
	keep := func(n int) {
		t.Helper()
		w.keeper.Keep(func() int { return n })
		w.cfg.Keep = n
	}
	fill(0, 100)
	w.check()
	keep(1)
	w.check()
	if runs, err := w.keeper.Get([]byte("key-1"), "", MaxKeep); err != nil || len(runs) != 1 {
		t.Errorf("%d records of a key, %v", len(runs), err)
	}
	removed := uint64(0)
	for i := range 3 {
		fill(100*i, 100*i+100)
		r, err := w.keeper.Pass()
		w.must(err)
		removed += r.Removed
	}
	if removed == 0 {
		t.Error("nothing was removed")
	}
	w.check()
	keep(2)
	fill(0, 40)
	w.check()
	w.close()
	w.open()
	w.check()
}

// The log does not grow if the same keys are written again and again.
func TestLogStaysSmall(t *testing.T) {
	w := newWorld(t, Config{})
	value := string(bytes.Repeat([]byte{'v'}, 1000))
	var largest int64
	for i := range 3000 {
		w.put(false, fmt.Sprintf("key-%d", i%20), value)
		if i%100 == 99 {
			_, err := w.keeper.Pass()
			w.must(err)
			largest = max(largest, w.log.Bounds().Bytes)
		}
	}
	w.check()
	if largest > 500<<10 {
		t.Errorf("the log had up to %d bytes for 20 kB of values", largest)
	}
}

// A deletion goes after its grace time, and the key does not come back.
func TestDeletionsGo(t *testing.T) {
	w := newWorld(t, Config{Grace: time.Hour})
	value := string(bytes.Repeat([]byte{'v'}, 1000))
	for i := range 200 {
		w.put(false, fmt.Sprintf("key-%d", i), value)
	}
	for i := range 200 {
		w.put(false, fmt.Sprintf("key-%d", i), "")
	}
	fill := func() {
		for range 150 {
			w.put(false, "other", value)
		}
		_, err := w.keeper.Pass()
		w.must(err)
	}
	fill()
	if n := w.keeper.Keys(); n != 201 {
		t.Errorf("%d keys before the grace time is over", n)
	}
	w.now = w.now.Add(2 * time.Hour)
	for range 3 {
		fill()
	}
	if n := w.keeper.Keys(); n != 1 {
		t.Errorf("%d keys after the grace time", n)
	}
	w.close()
	w.open()
	w.check()
	if n := w.keeper.Keys(); n != 1 {
		t.Errorf("%d keys after a restart", n)
	}
}

// A replica that has copied a value must still find its tombstone.
func TestTombstonesStayDuringACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, Config{Grace: time.Minute})
		pass := func(when string, wantKeys int) {
			t.Helper()
			for range 3 {
				for range 20 {
					w.put(false, "other", fmt.Sprintf("%10000d", 0))
				}
				w.now = w.now.Add(time.Hour)
				synctest.Wait()
				_, err := w.keeper.Pass()
				w.must(err)
			}
			if n := w.keeper.Keys(); n != wantKeys {
				t.Fatalf("%d keys %s, want %d", n, when, wantKeys)
			}
		}
		w.put(false, "key", "value")
		w.put(false, "key", "")
		_, err := w.part.Group().Serve(t.Context(), &raft.RecordsRequest{From: 0, To: 1}, nil)
		w.must(err)
		pass("during the copy", 2)
		<-time.After(3 * time.Hour)
		pass("after the copy", 1)
	})
}

func FuzzHints(f *testing.F) {
	var h hints
	h.add(digest{1}, placeOf(5, false))
	h.add(digest{2}, placeOf(9, true))
	f.Add(h.encode(content{4, []digest{{3}}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		var again hints
		n, err := readHints(b, 3, 1<<40, func(d digest, p place) { again.add(d, p) })
		if err != nil {
			return
		}
		m, err := readHints(again.encode(n), 3, 1<<40, func(digest, place) {})
		if err != nil || m.records != n.records || len(m.stuck) != len(n.stuck) {
			t.Fatalf("%+v, again %+v, %v", n, m, err)
		}
	})
}

// BenchmarkGet reads random keys out of 100,000, without the cache and with it.
func BenchmarkGet(b *testing.B) {
	for _, cached := range []bool{false, true} {
		b.Run(fmt.Sprintf("cached=%t", cached), func(b *testing.B) {
			w := newWorld(b, Config{})
			if cached {
				w.keeper.cfg.Cache = NewCache(1 << 30)
			}
			const keys = 100_000
			for i := 0; i < keys; i += 100 {
				var pairs []string
				for j := range 100 {
					pairs = append(pairs, fmt.Sprintf("key-%d", i+j), fmt.Sprintf("%100d", i))
				}
				w.put(false, pairs...)
			}
			_, err := w.keeper.Pass()
			w.must(err)
			get := func(i int) {
				if runs, err := w.keeper.Get(fmt.Appendf(nil, "key-%d", i*7919%keys), "", 1); err != nil || len(runs) != 1 {
					b.Fatal(len(runs), err)
				}
			}
			for i := range keys {
				get(i)
			}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				get(i)
			}
		})
	}
}

// A record with a time a year ahead does not end the grace time of earlier tombstones.
func TestTombstonesStayAfterWrongTime(t *testing.T) {
	doubt := true
	w := newWorld(t, Config{Grace: time.Hour, ClockDoubt: func() bool { return doubt }})
	w.put(false, "key", "")
	for _, years := range []int{0, 1, -1} {
		w.now, doubt = w.now.AddDate(years, 0, 0), years > 0
		for range 20 {
			w.put(false, "other", string(bytes.Repeat([]byte{'v'}, 10_000)))
		}
		_, err := w.keeper.Pass()
		w.must(err)
		if _, over, err := w.keeper.surveySegments(w.keeper.dir); err != nil || over != 0 {
			t.Fatalf("after a jump by %d years, the tombstones below %d may go: %v", years, over, err)
		}
	}
}

// A full disk has room for a copy of one segment, but not of the log.
func TestPassWithLittleRoom(t *testing.T) {
	var room int64
	w := newWorld(t, Config{Room: func(bytes int64) bool { return bytes <= room }})
	for i := range 60 {
		w.put(false, fmt.Sprint("key-", i/2), fmt.Sprintf("%7000d", i))
	}
	if done, err := w.keeper.Pass(); err != nil || done.Segments != 0 {
		t.Fatalf("without room: %+v, %v", done, err)
	}
	room = 40 << 10
	if done, err := w.keeper.Pass(); err != nil || done.Removed == 0 || done.Into != done.Segments {
		t.Fatalf("with room for one segment: %+v, %v", done, err)
	}
	w.check()
}
