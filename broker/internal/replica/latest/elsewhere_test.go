//go:build !race

package latest

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

func TestTombstoneStaysWhileItHidesAValueElsewhere(t *testing.T) {
	other, silent := newWorld(t, Config{}), errors.New("no answer")
	other.put(false, "key-7", "old")
	w := newWorld(t, Config{Grace: time.Hour, Elsewhere: func(digests func() [][]byte) ([][]byte, error) {
		with, _, err := other.keeper.Valued(digests())
		return with, errors.Join(err, silent)
	}})
	for i := range 200 {
		w.put(false, fmt.Sprintf("key-%d", i), "")
	}
	keeps := func(want int) {
		t.Helper()
		for range 4 {
			for range 150 {
				w.put(false, "other", strings.Repeat("v", 1000))
			}
			_, err := w.keeper.Pass()
			w.must(err)
			w.now = w.now.Add(2 * time.Hour)
		}
		if n := w.keeper.Keys(); n != want {
			t.Fatalf("%d keys, want %d", n, want)
		}
	}
	keeps(201)
	silent = nil
	keeps(2)
	other.put(false, "key-7", "")
	w.keeper.held.passes = heldPasses
	keeps(1)
}

func TestCorruptRecordsMayHaveAValue(t *testing.T) {
	w := newWorld(t, Config{})
	w.put(false, "k", "corrupt")
	w.settleAll()
	w.corrupt("corrupt")
	key := digestOf([]byte("k"), nil)
	for _, want := range []int{1, 0} {
		if with, _, err := w.keeper.Valued([][]byte{key[:]}); len(with) != want || err != nil {
			t.Fatalf("%d keys have a value, want %d: %v", len(with), want, err)
		}
		w.put(false, "k", "")
	}
}

func TestRepairFromAReplicaThatHasStrippedTheValue(t *testing.T) {
	other := newWorld(t, Config{})
	other.put(false, "k", "")
	other.settleAll()
	w := newWorld(t, Config{Fetch: func(_, _ storage.Offset) (all []storage.Entry, err error) {
		err = other.log.Look(other.log.Settled()[0].ID, func(e storage.Entry) error {
			if e.Payload = slices.Clone(e.Payload); e.Records > 0 && all == nil {
				all = append(all, e)
			}
			return nil
		})
		return all, err
	}})
	w.put(false, "k", "corrupt")
	w.settleAll()
	w.must(w.keeper.Erase(Erasing{Below: 1, // a rewritten segment has hints
		Has:   func(storage.SettledSegment) (bool, error) { return true, nil },
		Match: func(storage.Offset, *wire.Record) bool { return false }}))
	w.corrupt("corrupt")
	_, _, err := w.keeper.Repair(0, 0)
	w.must(err)
	key := digestOf([]byte("k"), nil)
	if with, _, err := w.keeper.Valued([][]byte{key[:]}); with != nil || err != nil {
		t.Fatal("the key still has a value", err)
	}
}

func TestHeldExpiredValueLosesItsPayload(t *testing.T) {
	w := newWorld(t, Config{Grace: time.Hour, Elsewhere: func(all func() [][]byte) ([][]byte, error) { return all(), nil }})
	r := wire.Record{Key: []byte("k"), Value: []byte("secret")}
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	w.must(b.Append("kv", r.Key, r.Value, []wire.Header{{Name: []byte(wire.TTLHeader), Value: []byte("1")}}, 1))
	w.must(w.part.Publish(&raft.Pending{Producer: 7, Count: 1}, b.Finish(0, false)))
	w.must(<-w.done)
	w.next++
	w.put(false, "a", "", "b", "", "c", "", "d", "")
	w.settleAll()
	w.passLeaves("k", 0)
	w.keeper.Expire(&r, 0)
	w.now = w.now.Add(2 * time.Hour)
	w.put(false, "later", "1")
	w.passLeaves("k", 0)
	w.keeper.held.passes = heldPasses
	if done, err := w.keeper.Pass(); err != nil || done.Segments > 0 {
		t.Fatalf("another pass: %+v, %v", done, err)
	}
	w.close()
	w.open()
	runs, err := w.keeper.Get(r.Key, "", 1)
	w.must(err)
	if newest, _, _, _ := w.keeper.Find(r.Key, nil); !newest.Deleted || w.values(runs)[0] != "" {
		t.Fatalf("%+v, %q", newest, w.values(runs))
	}
}
