package latest

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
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
