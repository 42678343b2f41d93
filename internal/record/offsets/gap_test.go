package offsets

import "testing"

func TestGapStart(t *testing.T) {
	const end, least = 1_000_000_000_000, 1 << 16
	for _, gap := range []uint64{0, 10, 5_000_000, end - least, end - 1, end} {
		calls := 0
		got := GapStart(0, end, least, func(from, _ uint64) bool { calls++; return from >= gap })
		if got < gap || got > gap+least || calls > 60 {
			t.Errorf("a gap from %d: got %d after %d calls", gap, got, calls)
		}
	}
}
