//go:build series && !race

package forecast

import (
	"cmp"
	"encoding/csv"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/tidewire/tidewire/internal/testing/testenv"
)

// readSeries reads a file of the Numenta Anomaly Benchmark as the means of each step.
func readSeries(t *testing.T, name string, step time.Duration) []float64 {
	t.Helper()
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	r := csv.NewReader(f)
	r.FieldsPerRecord = -1
	rows, err := r.ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	type sum struct{ of, n float64 }
	slots := make(map[int64]sum)
	first, end := int64(math.MaxInt64), int64(0)
	for _, row := range rows {
		at, err := time.Parse(time.DateTime, row[0])
		value, wrong := strconv.ParseFloat(row[1], 64)
		if err != nil || wrong != nil {
			continue
		}
		slot := at.Unix() / int64(step/time.Second)
		slots[slot] = sum{slots[slot].of + value, slots[slot].n + 1}
		first, end = min(first, slot), max(end, slot+1)
	}
	y := make([]float64, end-first)
	for i := range y {
		s := slots[first+int64(i)]
		y[i] = s.of / s.n // NaN if there is none
	}
	return y
}

// realSeries returns the series by the names of their files.
func realSeries(t *testing.T, step time.Duration) map[string][]float64 {
	all := make(map[string][]float64)
	for _, name := range testenv.SeriesFiles(t) {
		all[filepath.Base(name)] = readSeries(t, name, step)
	}
	return all
}

// The forecasts are as good on real series as the guide says.
func TestRealSeries(t *testing.T) {
	series := realSeries(t, Slot)
	var short, long, in, all, better float64
	for name, y := range series {
		s := backTest(y, true)
		if math.IsNaN(s.long) {
			t.Fatalf("%s is too short for a forecast", name)
		}
		t.Logf("%-45s 2 h %.2f, 24 h %.2f, in range %.0f%%", name, s.short, s.long, 100*s.in/s.all)
		short, long, in, all = short+math.Log(s.short), long+math.Log(s.long), in+s.in, all+s.all
		if s.long < 1 {
			better++
		}
	}
	n := float64(len(series))
	short, long, covered := math.Exp(short/n), math.Exp(long/n), in/all
	t.Logf("%d series: 2 h %.3f, 24 h %.3f, better than yesterday on %.0f, in range %.1f%%", len(series), short, long, better, 100*covered)
	if short > .64 || long > .845 || better < 19 || covered < .9 {
		t.Error("worse than measured before")
	}
}

// The ranges of the present rate hold about what they say, and the record picks the better of the two forecasts more often than not.
func TestRealPresent(t *testing.T) {
	type tally struct{ first, sums, halves, days float64 }
	type picks struct{ right, all, picked, present, learned float64 }
	ranges, ages := make(map[int]*tally), make(map[string]*picks)
	for _, rates := range realSeries(t, Step) {
		var y []float64
		for slot := range slices.Chunk(rates, stepsInSlot) {
			y = append(y, mean(slices.DeleteFunc(slices.Clone(slot), math.IsNaN)))
		}
		y = fill(y)
		for n := day; n+Horizon <= len(y); n += 7 {
			before, came := rates[:n*stepsInSlot], y[n:n+Horizon]
			if math.IsNaN(before[len(before)-1]) {
				continue
			}
			for _, known := range []int{1, 12, 72, steps} {
				f := Present(newest(before, known))
				r := cmp.Or(ranges[known], new(tally))
				ranges[known], r.days = r, r.days+1
				if off := (mean(came) - f.Mean[0]) * Horizon; off >= f.Over(Horizon-1, slow) && off <= f.Over(Horizon-1, fast) {
					r.sums++
				}
				if off := came[0] - f.Mean[0]; off >= f.Over(0, slow) && off <= f.Over(0, fast) {
					r.first++
				}
				for h, v := range came {
					if v >= f.Low[h] && v <= f.High[h] {
						r.halves++
					}
				}
			}
			for age, history := range map[string][]float64{"2.5 days": newest(y[:n], 5*day/2), "all history": y[:n]} {
				learned, rate := Learn(history), PresentRate(before)
				var mine, present float64
				for h, v := range came {
					mine, present = mine+math.Abs(v-learned.Mean[h])/mean(y), present+math.Abs(v-rate)/mean(y)
				}
				picked := present
				if learned.Record.BeatsPresent() {
					picked = mine
				}
				p := cmp.Or(ages[age], new(picks))
				ages[age], p.all, p.picked, p.present, p.learned = p, p.all+1, p.picked+picked, p.present+present, p.learned+mine
				if picked == min(mine, present) {
					p.right++
				}
			}
		}
	}
	if len(ranges) == 0 {
		t.Fatal("the series are too short for a forecast")
	}
	for known, r := range ranges {
		sums, halves := r.sums/r.days, r.halves/r.days/Horizon
		t.Logf("after %v in range: %.0f%% of the next half hours, %.0f%% of the days, %.0f%% of all half hours", time.Duration(known)*Step, 100*r.first/r.days, 100*sums, 100*halves)
		if sums < .7 || halves < .7 {
			t.Error("worse than measured before")
		}
	}
	for age, p := range ages {
		t.Logf("with %s: the better one picked in %.0f%% of %.0f; error relative to the present rate %.2f, always learned %.2f", age, 100*p.right/p.all, p.all, p.picked/p.present, p.learned/p.present)
		if p.right < .6*p.all {
			t.Error("worse than measured before")
		}
	}
}

// warned is whether something warned at slot n that a disk is full within a day, and whether it was.
type warned struct {
	n     int
	on    bool
	truth bool
	after int // slots until it was full
}

// episodes returns for each full disk how many hours the warning stood before, and how many warnings were followed by no full disk.
func episodes(a []warned) (hours []float64, wrong float64) {
	run := -1
	for i, e := range a {
		if i > 0 && e.n-a[i-1].n > replayEvery {
			run = -1
		}
		if e.on && run < 0 {
			run = i
		}
		if !e.on {
			if run >= 0 && !a[i-1].truth {
				wrong++
			}
			run = -1
		}
		ends := i == len(a)-1 || a[i+1].n-e.n > replayEvery
		switch {
		case e.truth && e.after <= replayEvery && run >= 0:
			hours = append(hours, float64(e.n-a[run].n+e.after)/2)
		case e.truth && e.after <= replayEvery:
			hours = append(hours, 0)
		case ends && run >= 0 && !e.truth:
			wrong++
		}
	}
	return hours, wrong
}

// predictLinear is what the function of Prometheus says from the last w values, a day ahead.
func predictLinear(y []float64, w int) float64 {
	x := y[len(y)-w:]
	var sx, sy, sxx, sxy float64
	for i, v := range x {
		at := float64(i - (w - 1))
		sx, sy, sxx, sxy = sx+at, sy+v, sxx+at*at, sxy+at*v
	}
	n := float64(w)
	slope := (n*sxy - sx*sy) / (n*sxx - sx*sx)
	return (sy-slope*sx)/n + slope*Horizon
}

// The warnings about full disks are earlier, miss less and are wrong less often than those of predict_linear. The disks are simulated: real series
// are stored for three days, on disks of three sizes.
func TestRealDisks(t *testing.T) {
	const keeps = 3 * day
	type warnings struct {
		hours []float64
		wrong float64
	}
	var mine, linear warnings
	weeks := 0.0
	for _, y := range realSeries(t, Slot) {
		y = fill(y)
		used := make([]float64, len(y))
		for i := range y {
			used[i] = y[i]
			if i > 0 {
				used[i] += used[i-1]
			}
			if i >= keeps {
				used[i] -= y[i-keeps]
			}
		}
		sorted := slices.Clone(used[week:])
		slices.Sort(sorted)
		var a, b [3][]warned
		learn(y, week, func(l *learner, n int, p *past) {
			if n < week || n+Horizon > len(y) || l.withAllModels < minSamples {
				return
			}
			f := &Forecast{Mean: p.mix}
			l.setSimulationInputs(n, f)
			for i, q := range []float64{.8, .9, .97} {
				size := quantile(sorted, q)
				if used[n-1] >= .995*size {
					continue
				}
				e := warned{n: n}
				for k := 0; k < Horizon && !e.truth; k++ {
					e.truth, e.after = used[n+k] >= size, k+1
				}
				l := Log{In: f, Share: Share{Usual: 1}, MaxAge: keeps * Slot}
				for k, v := range y[n-keeps : n] {
					l.Held = append(l.Held, Aged{l.MaxAge - time.Duration(k)*Slot, v * Slot.Seconds()})
				}
				s := Space{Free: (size - used[n-1]) * Slot.Seconds(), Logs: []Log{l}}
				e.on = s.scenario(alarm).full() <= Horizon*Slot
				a[i] = append(a[i], e)
				e.on = predictLinear(used[:n], 12) >= size
				b[i] = append(b[i], e)
			}
		})
		for w, all := range map[*warnings]*[3][]warned{&mine: &a, &linear: &b} {
			for _, one := range all {
				hours, wrong := episodes(one)
				w.hours, w.wrong = append(w.hours, hours...), w.wrong+wrong
			}
		}
		for _, one := range a {
			weeks += float64(len(one)) * replayEvery / week
		}
	}
	if len(mine.hours) == 0 {
		t.Fatal("the series are too short to fill a disk")
	}
	report := func(name string, w *warnings) (lead, missed, wrong float64) {
		for _, h := range w.hours {
			if h == 0 {
				missed++
			}
		}
		lead, missed, wrong = median(w.hours), missed/float64(len(w.hours)), w.wrong/weeks
		t.Logf("%-15s %d full disks in %.0f weeks: warned %.1f h before, missed %.0f%%, %.2f wrong warnings a week", name, len(w.hours), weeks, lead, 100*missed, wrong)
		return lead, missed, wrong
	}
	lead, missed, wrong := report("forecast", &mine)
	report("predict_linear", &linear)
	if lead < 18 || missed > .065 || wrong > .59 {
		t.Error("worse than measured before")
	}
}
