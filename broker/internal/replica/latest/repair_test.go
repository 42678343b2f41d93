//go:build !race

package latest

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// replica is another replica of a world's partition.
type replica struct {
	w       *world
	removes bool // entries without any newest record are gone
	entries []storage.Entry
	newest  map[string]storage.Offset
}

// follow takes over the last entry of the partition.
func (r *replica) follow() {
	r.w.t.Helper()
	r.w.must(r.w.log.EntryAt(storage.Offset(r.w.next-1), 0, func(e storage.Entry) error {
		e.Payload = bytes.Clone(e.Payload)
		r.entries = append(r.entries, e)
		return raft.Records(e, func(o storage.Offset, rec *wire.Record) { r.newest[string(rec.Key)] = o })
	}))
}

func (r *replica) fetch(from, to storage.Offset) (found []storage.Entry, err error) {
	for _, e := range r.entries {
		if e.Base >= to || e.Base+storage.Offset(e.Records) <= from {
			continue
		}
		needed := !r.removes
		r.w.must(raft.Records(e, func(o storage.Offset, rec *wire.Record) { needed = needed || r.newest[string(rec.Key)] == o }))
		if needed {
			found = append(found, e)
		}
	}
	return found, nil
}

// Repair brings back what was in a damaged segment and nothing else, although the other replica may still have records whose deletion is
// gone here, or may have removed more.
func TestRepairBringsBackWhatWasThere(t *testing.T) {
	for seed := range uint64(6) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 5))
			other := &replica{removes: seed%2 == 1, newest: make(map[string]storage.Offset)}
			w := newWorld(t, Config{Grace: time.Minute, Fetch: other.fetch})
			other.w = w
			repaired := 0
			for range 800 {
				switch n := rng.IntN(100); {
				case n < 90:
					var pairs []string
					for range 1 + rng.IntN(4) {
						value := ""
						if rng.IntN(3) > 0 {
							value = fmt.Sprintf("%d %s", rng.Uint64(), bytes.Repeat([]byte{'v'}, rng.IntN(400)))
						}
						pairs = append(pairs, fmt.Sprintf("key-%d", rng.IntN(60)*rng.IntN(10)), value)
					}
					w.put(rng.IntN(3) == 0, pairs...)
					other.follow()
				case n < 96:
					_, err := w.keeper.Pass()
					w.must(err)
				default:
					repaired += w.harmAndRepair(rng)
					w.check()
				}
			}
			w.check()
			if repaired == 0 {
				t.Error("nothing was damaged")
			}
			if damage, err := w.log.Verify(); err != nil || len(damage) > 0 {
				t.Errorf("%v, %v", damage, err)
			}
		})
	}
}

// harmAndRepair damages a segment that a Pass has written, and repairs it. It returns the number of damaged ranges.
func (w *world) harmAndRepair(rng *rand.Rand) int {
	w.t.Helper()
	all := slices.DeleteFunc(w.log.Settled(), func(s storage.SettledSegment) bool { return !s.Compacted })
	if len(all) == 0 {
		return 0
	}
	s := all[rng.IntN(len(all))]
	restart := rng.IntN(2) == 0
	if restart {
		w.close()
	}
	name := filepath.Join(w.dir, "log", fmt.Sprintf("%020d.seg", s.ID))
	b, err := os.ReadFile(name)
	w.must(err)
	for range 3 {
		b[64+rng.Int64N(s.Bytes-64)] ^= 1
	}
	w.must(os.WriteFile(name, b, 0o600))
	if restart {
		w.open()
	}
	damage, err := w.log.Verify()
	w.must(err)
	for _, c := range damage {
		if c.Start == c.End {
			continue // of another range of this segment
		}
		from, to, err := w.keeper.Repair(c.Start, 0)
		w.must(err)
		if from != s.Base || to != s.End {
			w.t.Errorf("[%d, %d) was repaired, not [%d, %d)", from, to, s.Base, s.End)
		}
	}
	return len(damage)
}

// A segment that another replica has sent has no hints. The next start makes them.
func TestMissingHintsAreMade(t *testing.T) {
	w := newWorld(t, Config{})
	for i := range 200 {
		w.put(false, fmt.Sprintf("key-%d", i%150), string(bytes.Repeat([]byte{'v'}, 1000)))
	}
	_, err := w.keeper.Pass()
	w.must(err)
	hints := func() (all []string) {
		for _, s := range w.log.Settled() {
			if b, err := w.log.Hints(s.ID); err == nil {
				all = append(all, string(b))
			}
		}
		return all
	}
	before := hints()
	w.close()
	names, err := filepath.Glob(filepath.Join(w.dir, "log", "*.hint"))
	if err != nil || len(names) == 0 || len(names) != len(before) {
		t.Fatalf("%d hints, files %v, %v", len(before), names, err)
	}
	for _, name := range names {
		w.must(os.Remove(name))
	}
	w.open()
	w.check()
	if after := hints(); !slices.Equal(after, before) {
		t.Errorf("%d hints were made, %d were there before, or they differ", len(after), len(before))
	}
}

// A segment is left as it is if nobody knows what was there, or if the other replica lacks it too.
func TestRepairFails(t *testing.T) {
	lacks := errors.New("no other replica")
	w := newWorld(t, Config{Fetch: func(from, to storage.Offset) ([]storage.Entry, error) { return nil, lacks }})
	for i := range 200 {
		w.put(false, fmt.Sprintf("key-%d", i), string(bytes.Repeat([]byte{'v'}, 1000)))
	}
	_, err := w.keeper.Pass()
	w.must(err)
	s := w.log.Settled()[0]
	name := filepath.Join(w.dir, "log", fmt.Sprintf("%020d", s.ID))
	b, err := os.ReadFile(name + ".seg")
	w.must(err)
	b[5000] ^= 1
	w.must(os.WriteFile(name+".seg", b, 0o600))
	if _, _, err := w.keeper.Repair(s.Base, 0); !errors.Is(err, lacks) {
		t.Error(err)
	}
	w.keeper.cfg.Fetch = func(from, to storage.Offset) ([]storage.Entry, error) { return nil, nil }
	if _, _, err := w.keeper.Repair(s.Base, 0); !errors.Is(err, storage.ErrCorrupt) {
		t.Error(err)
	}
	w.must(os.Remove(name + ".hint"))
	if _, _, err := w.keeper.Repair(s.Base, 0); !errors.Is(err, ErrNoHints) {
		t.Error(err)
	}
	if _, _, err := w.keeper.Repair(storage.Offset(w.next-1), 0); !errors.Is(err, storage.ErrNotFound) {
		t.Error(err)
	}
	if damage, err := w.log.Verify(); err != nil || len(damage) != 1 {
		t.Errorf("%v, %v", damage, err)
	}
}
