package offsets

import (
	"math"
	"slices"
	"testing"
)

// Each subset of eight offsets is skipped in turn, and compared with a list of the others.
func TestSkipped(t *testing.T) {
	for bits := range 1 << 8 {
		var set Set
		for o := range uint64(8) {
			if bits>>o&1 != 0 {
				set.Append(Range{o, o + 1})
			}
		}
		s := Skipped(set)
		for i := range uint64(100) {
			start, end := i/10, i%10
			var used []uint64
			for o := start; o < end; o++ {
				if !set.Has(o) {
					used = append(used, o)
				}
			}
			count := s.Records(start, end)
			if got := slices.Collect(s.Used(start, end).All); int(count) != len(used) || !slices.Equal(got, used) {
				t.Fatalf("%v in [%d, %d): %d records at %v, want %v", s, start, end, count, got, used)
			}
			if got, want := s.Back(end, count), append(used, end)[0]; got != want || s.Back(end, math.MaxUint64) != 0 {
				t.Fatalf("%v: the last %d records below %d begin at %d, want %d", s, count, end, got, want)
			}
		}
	}
}
