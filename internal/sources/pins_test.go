package sources

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// A pinSet behaves as one sorted list does.
func TestPinSet(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var set pinSet
		var list []Pin
		from := func(p Pin) int {
			i := slices.IndexFunc(list, func(other Pin) bool { return !other.before(&p) })
			if i < 0 {
				return len(list)
			}
			return i
		}
		for round := range 6 {
			first := rapid.Uint64Range(0, 500).Draw(t, "first")
			stride := rapid.Uint64Range(1, 499).Draw(t, "stride")
			for i := range rapid.Uint64Range(0, 2*chunkPins).Draw(t, "count") {
				p := Pin{Sequence: (first + i*stride) % 500, Tag: i % 2, Offset: uint64(round)}
				set.put(p)
				at := from(p)
				if at < len(list) && !p.before(&list[at]) {
					list = slices.Delete(list, at, at+1)
				}
				list = slices.Insert(list, at, p)
			}
			goes := func(p Pin) bool { return p.Sequence < first && p.Sequence%stride != 1 }
			set.remove(goes)
			list = slices.DeleteFunc(list, goes)

			start := Pin{Sequence: rapid.Uint64Range(0, 500).Draw(t, "start"), Tag: 1}
			var got []Pin
			set.ascend(start, func(p Pin) bool {
				got = append(got, p)
				return true
			})
			if set.count != len(list) || !slices.Equal(got, list[from(start):]) {
				t.Fatalf("the set has %d pins, and from %v on %v; the list is %v", set.count, start, got, list)
			}
		}
	})
}
