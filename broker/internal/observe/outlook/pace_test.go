package outlook

import (
	"math"
	"slices"
	"testing"
)

func TestPace(t *testing.T) {
	looks := func(n int, rates ...float64) []float64 { return slices.Repeat(rates, n) } // of five seconds each
	for name, x := range map[string]struct {
		rates     []float64
		want      float64
		continues bool
	}{
		"up":               {slices.Concat(looks(99, 10), looks(6, 1000)), 1000, true},
		"up a little":      {slices.Concat(looks(99, 50), looks(6, 70)), 70, true},
		"down":             {slices.Concat(looks(99, 1000), looks(6, 10)), 10, true},
		"a flood of 40 s":  {slices.Concat(looks(99, 10), looks(8, 1000), looks(6, 10)), 10, true},
		"a burst":          {slices.Concat(looks(99, 0), looks(2, 3000), looks(2, 0)), 100, false},
		"a batch a minute": {looks(10, append([]float64{120}, looks(11, 0)...)...), 10, false},
		"an unsteady rate": {looks(40, 5, 15, 10), 10, true},
	} {
		var p Pace
		for _, rate := range x.rates {
			p.Add(rate, 5)
		}
		if math.Abs(p.Rate()-x.want) > .01 || p.Continues() != x.continues || len(p.samples) > 60 {
			t.Errorf("%s: %v, continues %v, %d samples", name, p.Rate(), p.Continues(), len(p.samples))
		}
	}
}
