//go:build !race

package latest

import (
	"testing"
	"time"
)

func TestTombstoneWaitsForAReaderThatHasItsValue(t *testing.T) {
	w := newWorld(t, Config{Grace: time.Hour})
	w.put(false, "k", "value")
	w.put(false, "k", "", "a", "", "b", "", "c", "", "d", "", "e", "", "f", "", "g", "")
	w.settleAll()
	w.now = w.now.Add(2 * time.Hour)
	w.put(false, "later", "1")
	w.keeper.NoteRead(0, 1)
	w.passLeaves("k", 1)
	w.passLeaves("k", 1)
	w.keeper.NoteRead(1, w.next)
	w.passLeaves("k")
}

func TestReadersDoNotKeepTombstonesForEver(t *testing.T) {
	var s scans
	now := time.Now()
	s.move(0, 1, 10, now)
	if !s.hold(5, now) || s.hold(1, now) || s.hold(5, now.Add(2*scanPause)) {
		t.Fatal("only a reader that is below the tombstones and continues holds them")
	}
	for _, after := range []time.Duration{0, longestHold} {
		s.move(0, 1, 10, now.Add(after))
		if got := s.hold(5, now.Add(after)); got != (after == 0) {
			t.Errorf("hold is %t after %s", got, after)
		}
	}
}
