//go:build !race

package latest

import (
	"testing"
	"time"
)

// aged returns a partition whose first 9 records are settled, and older than the grace time. The second is a tombstone
// if deletes is set, and so are those after it.
func aged(t *testing.T, deletes bool) *world {
	var w *world
	w = newWorld(t, Config{Grace: time.Hour, Clock: func() time.Time { return w.now }})
	value := "new"
	if deletes {
		value = ""
	}
	w.put(false, "k", "value")
	for _, key := range []string{"k", "a", "b", "c", "d", "e", "f", "g"} {
		w.put(false, key, value)
	}
	w.settleAll()
	w.now = w.now.Add(2 * time.Hour)
	w.put(false, "later", "1")
	return w
}

func (w *world) wantDropped(since time.Time, want uint64) {
	w.t.Helper()
	w.keeper.NoteRead(0, w.next)
	if got := w.keeper.DroppedSince(since); got != want {
		w.t.Errorf("tombstones below %d were dropped, want %d", got, want)
	}
}

func TestDroppedTombstones(t *testing.T) {
	w := aged(t, true)
	before := w.now.Add(-time.Hour)
	w.wantDropped(before, 0)
	w.passLeaves("k", 1)
	w.passLeaves("k")
	w.wantDropped(before, 9)
	w.wantDropped(w.now, 0)

	w.close()
	w.open()
	w.wantDropped(before, 9)
	w.wantDropped(w.now.Add(-time.Minute), 0)
}

func TestReplacedValuesAreNoDroppedTombstones(t *testing.T) {
	w := aged(t, false)
	w.passLeaves("k", 1)
	w.wantDropped(time.Time{}, 0)

	w.close()
	w.open()
	w.wantDropped(time.Time{}, 1) // no file says what the gap had
}

func TestYoungStreamHasDroppedNoTombstones(t *testing.T) {
	w := newWorld(t, Config{Grace: time.Hour})
	w.cfg.Created = w.now.UnixMilli()
	w.put(false, "k", "old")
	w.put(false, "k", "new")
	w.settleAll()
	w.passLeaves("k", 1)
	w.close()
	w.open()
	w.wantDropped(time.Time{}, 0)
}
