//go:build !race

package latest

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// settleAll publishes other keys until the present records are settled.
func (w *world) settleAll() {
	w.t.Helper()
	for end := storage.Offset(w.next); w.log.Bounds().Settled < end; {
		w.put(false, fmt.Sprint("filler-", w.next), strings.Repeat("v", 20<<10))
		_, err := w.part.SettleBelow(end, false)
		w.must(err)
	}
}

// passLeaves runs a Pass, and checks the offsets of the settled records of a key.
func (w *world) passLeaves(key string, want ...storage.Offset) {
	w.t.Helper()
	_, err := w.keeper.Pass()
	w.must(err)
	var got []storage.Offset
	for _, s := range w.log.Settled() {
		w.must(w.log.Look(s.ID, func(e storage.Entry) error {
			return raft.Records(e, func(o storage.Offset, r *wire.Record) {
				if string(r.Key) == key {
					got = append(got, o)
				}
			})
		}))
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("%s has the offsets %d, want %d", key, got, want)
	}
}

func TestErasureWithinTheCompactionLag(t *testing.T) {
	young := true
	w := newWorld(t, Config{Young: func(storage.Offset, int64) bool { return young }})
	w.put(false, "erased", "1", "kept", "1", "kept", "2", "kept", "3", "kept", "4", "kept", "5", "kept", "6", "kept", "7")
	w.settleAll()
	newest := storage.Offset(w.next)
	w.put(false, "erased", "2")
	w.settleAll()
	w.passLeaves("erased", 0, newest)

	w.must(w.keeper.Erase(Erasing{Below: newest + 1,
		Has:   func(s storage.SettledSegment) (bool, error) { return s.Base <= newest && newest < s.End, nil },
		Match: func(o storage.Offset, _ *wire.Record) bool { return o == newest }}))
	w.passLeaves("erased") // the older value must not come back
	w.close()
	w.open()
	w.passLeaves("kept", 1, 2, 3, 4, 5, 6, 7)
	w.must(w.keeper.Erase(Erasing{Below: 3,
		Has:   func(s storage.SettledSegment) (bool, error) { return s.Base <= 2, nil },
		Match: func(o storage.Offset, _ *wire.Record) bool { return o == 2 }}))
	w.passLeaves("kept", 3, 4, 5, 6, 7) // the lag still protects the newer records
	young = false
	w.passLeaves("kept", 7)
}

func TestLongerGraceKeepsTombstones(t *testing.T) {
	w := newWorld(t, Config{Grace: time.Minute, LongerGrace: func() time.Duration { return time.Hour }})
	w.put(false, "a", "1")
	w.put(false, "a", "", "b", "", "c", "", "d", "")
	w.settleAll()
	w.now = w.now.Add(50 * time.Minute)
	w.put(false, "later", "1")
	w.passLeaves("a", 1)
	w.now = w.now.Add(20 * time.Minute)
	w.put(false, "later", "2")
	w.passLeaves("a")
}

// corrupt changes a byte of a value in the first segment, and restarts the partition.
func (w *world) corrupt(value string) {
	name := filepath.Join(w.dir, "log", fmt.Sprintf("%020d.seg", w.log.Settled()[0].ID))
	w.close()
	b, err := os.ReadFile(name)
	w.must(err)
	b[bytes.Index(b, []byte(value))] ^= 1
	w.must(os.WriteFile(name, b, 0o600))
	w.open()
}

func TestRepairKeepsTheLagOfOtherKeys(t *testing.T) {
	w := newWorld(t, Config{Young: func(storage.Offset, int64) bool { return true },
		Fetch: func(_, _ storage.Offset) ([]storage.Entry, error) { return nil, nil }})
	w.put(false, "erased", "1", "kept", "1", "kept", "2")
	w.put(false, "erased", "corrupt")
	w.settleAll()
	w.must(w.keeper.Erase(Erasing{Below: 1, // only an erasure rewrites a young segment
		Has:   func(storage.SettledSegment) (bool, error) { return true, nil },
		Match: func(storage.Offset, *wire.Record) bool { return false }}))
	w.corrupt("corrupt")
	_, _, err := w.keeper.Repair(3, math.MaxUint64)
	w.must(err)
	w.passLeaves("erased")
	w.passLeaves("kept", 1, 2)
}

func TestErasureOfLostRecordsKeepsTheLagOfLaterOnes(t *testing.T) {
	w := newWorld(t, Config{Young: func(storage.Offset, int64) bool { return true }})
	w.put(false, "erased", "corrupt")
	w.put(false, "kept", "replaced value", "kept", "2")
	w.settleAll()
	w.corrupt("corrupt")
	erase := Erasing{Below: 1,
		Has:   func(storage.SettledSegment) (bool, error) { return true, nil },
		Match: func(o storage.Offset, _ *wire.Record) bool { return o == 0 }}
	if err := w.keeper.Erase(erase); !errors.Is(err, storage.ErrCorrupt) {
		t.Fatal(err)
	}
	erase.Lost = func(*storage.CorruptError) bool { return true }
	w.must(w.keeper.Erase(erase))
	if run, err := w.keeper.fetch([]byte("kept"), "", 1, 0); run == nil {
		t.Fatal("the replaced record is gone", err)
	}
}
