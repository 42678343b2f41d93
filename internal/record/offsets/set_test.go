package offsets

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestUnion(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var all Set
		model := make(map[uint64]bool)
		for range 4 {
			var some []uint64
			for o := range uint64(40) {
				if random.IntN(5) == 0 {
					some, model[o] = append(some, o), true
				}
			}
			before, had := all, slices.Clone(all)
			if all = Union(all, Of(some...)); !slices.Equal(before, had) {
				t.Fatalf("the union has changed %v to %v", had, before)
			}
		}
		if want := Of(slices.Sorted(maps.Keys(model))...); !slices.Equal(all, want) || all.Count() != uint64(len(model)) {
			t.Fatalf("got %v, want %v", all, want)
		}
		for o := range uint64(42) {
			if all.Has(o) != model[o] || all.Overlaps(o, o+2) != (model[o] || model[o+1]) {
				t.Fatalf("%v is wrong about offset %d", all, o)
			}
		}
	}
}

func TestWithout(t *testing.T) {
	of := func(bits int) (s Set) {
		for o := range uint64(7) {
			if bits>>o&1 == 1 {
				s.Append(Range{o, o + 1})
			}
		}
		return s
	}
	for a := range 1 << 7 {
		for b := range 1 << 7 {
			if got := of(a).Without(of(b)); !slices.Equal(got, of(a&^b)) {
				t.Fatalf("%v without %v is %v", of(a), of(b), got)
			}
		}
	}
}

func TestText(t *testing.T) {
	if text, _ := (Set{{0, 1}, {300, 302}}).MarshalText(); string(text) != "AAGrAgI" {
		t.Errorf("got %s", text)
	}
}

func FuzzText(f *testing.F) {
	for _, seed := range []string{"", "AAGrAgI", "AAEAAQ", "AAA", "gA", "!"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var s, again Set
		if s.UnmarshalText(text) != nil {
			return
		}
		if merged := Union(s, s); !slices.Equal(merged, s) {
			t.Fatalf("%v is no set", s)
		}
		text, _ = s.MarshalText()
		if err := again.UnmarshalText(text); err != nil || !slices.Equal(again, s) {
			t.Fatalf("%v comes back as %v: %v", s, again, err)
		}
	})
}
