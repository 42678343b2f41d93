package consumers

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

func TestStarts(t *testing.T) {
	var s State
	add := func(upTo, offset uint64, unused ...uint64) {
		t.Helper()
		var c Commands
		c.Start(upTo, offset, unused)
		if err := errors.Join(s.Apply(c.Entries()[0]), s.Restore(s.Snapshot())); err != nil {
			t.Fatal(err)
		}
	}
	add(5, 0)
	add(9, 100)
	add(7, 200, 5) // from a leader with an older catalog
	for since, want := range map[uint64]start{1: {5, 0}, 5: {5, 0}, 6: {9, 100}, 9: {9, 100}, 10: {}} {
		if offset, upTo := s.Start(since); (start{upTo, offset}) != want {
			t.Errorf("since change %d: offset %d of start %d, want %v", since, offset, upTo, want)
		}
	}
	add(12, 120, 9)
	if got := s.Starts(); !slices.Equal(got, []uint64{5, 12}) {
		t.Errorf("the starts are %v", got)
	}
	want := []byte{startsVersion, 0, 0, 0, 0, 2, 5, 0, 12, 120}
	if got := s.Snapshot(); !bytes.Equal(got, want) {
		t.Errorf("the snapshot is %v, want %v", got, want)
	}
	want[len(want)-2] = 5
	if err := s.Restore(want); !errors.Is(err, ErrFormat) {
		t.Errorf("starts out of order: %v", err)
	}
}
