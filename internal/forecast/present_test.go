//go:build !race

package forecast

import (
	"math"
	"slices"
	"testing"
	"time"
)

func TestFullAtPresentRates(t *testing.T) {
	const all = 0
	grows := func(name string, rate, most float64) Log {
		return Log{Name: name, In: oneByte, Share: Share{Usual: rate}, MaxBytes: most}
	}
	for name, x := range map[string]struct {
		free   float64
		logs   []Log
		after  time.Duration
		stream string
	}{
		"no traffic":                {1000, nil, Never, ""},
		"one stream":                {1000, []Log{grows("a", 10, all)}, 101 * time.Second, "a"},
		"more than a day":           {1e6, []Log{grows("a", 10, all)}, Never, ""},
		"retention stops it":        {1000, []Log{grows("a", 500, 999)}, Never, ""},
		"the slower one fills it":   {1000, []Log{grows("fast", 100, 200), grows("slow", 1, all)}, 801 * time.Second, "slow"},
		"partitions count together": {700, []Log{grows("a", 3, all), grows("b", 2, all), grows("b", 2, all)}, 101 * time.Second, "b"},
	} {
		s := Space{Free: x.free, Logs: x.logs, Within: Horizon * Slot}
		if f := s.Full(); f.Likely != x.after || x.after != Never && f.Stream != x.stream {
			t.Errorf("%s: full after %v by %q, want %v by %q", name, f.Likely, f.Stream, x.after, x.stream)
		}
	}
}

func TestPresent(t *testing.T) {
	nan := math.NaN()
	for name, x := range map[string]struct {
		rates []float64
		want  float64
	}{
		"one rate":            {[]float64{10}, 10},
		"idle":                {[]float64{10, 0}, 0},
		"noise is averaged":   {[]float64{99, 9, 11, 8, 12, 9, 11}, 10},
		"a flood counts":      {[]float64{10, 10, 10, 100}, 100},
		"a past burst is out": {[]float64{10, 100, 10}, 10},
		"after a restart":     {[]float64{12, nan, 10}, 10},
	} {
		f := Present(x.rates)
		if f.At(0) != x.want || f.At(Ahead-1) != x.want || !(f.Low[0] <= x.want && f.High[0] > x.want && f.Over(0, slow) <= 0 && f.Over(0, fast) > 0) {
			t.Errorf("%s: %v, %v to %v", name, f.Mean[0], f.Low[0], f.High[0])
		}
	}
	young, old := Present([]float64{10}), Present(slices.Repeat([]float64{10}, steps))
	if !(young.High[0] < young.High[Horizon-1] && old.High[Horizon-1] < young.High[0]) {
		t.Errorf("after five minutes up to %v, then %v; after a day %v", young.High[0], young.High[Horizon-1], old.High[Horizon-1])
	}
}

// The learned forecast takes over when it has a record that is no worse than that of the present rate, and gives way when that changes.
func TestBeatsPresent(t *testing.T) {
	daily := work(14, 1)
	stairs := slices.Clone(daily)
	for i := range 14 * day { // from then on the rate has no course, and changes every three days
		stairs = append(stairs, []float64{100, 9000, 2000, 30000, 500}[i/(3*day)])
	}
	for name, x := range map[string]struct {
		y    []float64
		want bool
	}{
		"no record yet":        {daily[:3*day/2], false},
		"a daily course":       {daily, true},
		"a steady rate":        {slices.Repeat([]float64{7}, 3*day), true},
		"the course has ended": {stairs, false},
	} {
		if r := Learn(x.y).Record; r.BeatsPresent() != x.want {
			t.Errorf("%s: %+v", name, r)
		}
	}
}
