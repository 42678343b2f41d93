//go:build !race

package forecast

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

// work makes a series with a daily course, quiet weekends, noise and a few bursts.
func work(days int, seed uint64) []float64 {
	r := rand.New(rand.NewPCG(seed, 1))
	y := make([]float64, days*day)
	drift := 0.0
	for i := range y {
		hour, weekday := float64(i%day)/2, i/day%7
		v := 1000 + 3000*math.Exp(-(hour-14)*(hour-14)/18)
		if weekday > 4 {
			v *= .5
		}
		drift = .97*drift + .05*r.NormFloat64()
		y[i] = v * math.Exp(drift+.1*r.NormFloat64())
		if r.IntN(200) == 0 {
			y[i] *= 5
		}
	}
	return y
}

// Forecasts beat "the same as yesterday", and their ranges hold what they say.
func TestSyntheticSeries(t *testing.T) {
	for seed := range uint64(3) {
		s := backTest(work(42, seed), true)
		if s.long > .8 || s.in < .85*s.all {
			t.Errorf("series %d: %.2f of yesterday's error, %.0f%% in range", seed, s.long, 100*s.in/s.all)
		}
	}
}

// What is known grows from nothing to a sure forecast. The record says how many earlier ones were compared.
func TestLittleHistory(t *testing.T) {
	y := work(14, 1)
	if Learn(nil) != nil || Learn(y[:day-1]) != nil {
		t.Error("a forecast from less than a day")
	}
	for _, c := range []struct {
		days      float64
		sure      bool
		forecasts int
	}{{1, false, 0}, {1.5, false, 0}, {3, false, 9}, {6.9, false, 40}, {7, true, 41}, {14, true, 49}} {
		f := Learn(y[:int(c.days*day)])
		if f == nil || f.Sure != c.sure || f.Record.Forecasts != c.forecasts || c.days > 7 && f.Record.Worse() {
			t.Fatalf("after %v days: %v, %+v", c.days, f != nil && f.Sure, f.Record)
		}
		for h := range f.Mean {
			if !(f.Low[h] >= 0 && f.Low[h] <= f.Mean[h] && f.Mean[h] <= f.High[h]) {
				t.Fatalf("after %v days, slot %d: %v to %v, mean %v", c.days, h, f.Low[h], f.High[h], f.Mean[h])
			}
		}
	}
}

// Histories that a node can have never give a value that is not a number.
func TestStrangeHistories(t *testing.T) {
	for name, at := range map[string]func(i int) float64{
		"nothing known": func(int) float64 { return math.NaN() },
		"idle":          func(int) float64 { return 0 },
		"constant":      func(int) float64 { return 5e9 },
		"gaps":          func(i int) float64 { return []float64{math.NaN(), float64(i)}[i/70%2] },
		"one burst":     func(i int) float64 { return []float64{0, 1e12}[min(1, max(0, 1-(i-500)*(i-500)))] },
		"repeats":       func(i int) float64 { return float64(i % day) },
	} {
		y := make([]float64, 20*day+5)
		for i := range y {
			y[i] = at(i)
		}
		f := Learn(y)
		for h := range f.Mean {
			if v := f.Low[h] + f.Mean[h] + f.High[h] + f.Over(h, .7); math.IsNaN(v) || math.IsInf(v, 0) {
				t.Fatalf("%s: slot %d is %v, %v to %v", name, h, f.Mean[h], f.Low[h], f.High[h])
			}
		}
		if name != "one burst" && name != "gaps" && f.Record.Worse() {
			t.Errorf("%s: worse than yesterday: %+v", name, f.Record)
		}
	}
}

// flat is a forecast of a constant rate.
func flat(rate float64) *Forecast {
	y := make([]float64, 10*day)
	for i := range y {
		y[i] = rate
	}
	return Learn(y)
}

func near(got, want time.Duration) bool { return got != Never && (got-want).Abs() <= Slot }

// A disk is full when the streams without limits fill it. What retention deletes makes room.
func TestDisk(t *testing.T) {
	const hour = 3600.0
	in := flat(1)
	all, half := Share{Usual: 1}, Share{Usual: .5}
	holds := func(bytes float64) []Aged { return []Aged{{Bytes: bytes}} }
	for name, c := range map[string]struct {
		free   float64
		logs   []Log
		full   time.Duration
		stream string
	}{
		"keeps all":                  {10 * hour, []Log{{Name: "a", Share: Share{Usual: .25}}, {Name: "b", Share: Share{Usual: .75}}}, 10 * time.Hour, "b"},
		"in three days":              {72 * hour, []Log{{Name: "a", Share: all}}, 72 * time.Hour, "a"},
		"size limit":                 {10 * hour, []Log{{Name: "a", Share: all, Held: holds(5 * hour), MaxBytes: 6 * hour}}, Never, "a"},
		"size limit above the space": {10 * hour, []Log{{Name: "a", Share: all, Held: holds(5 * hour), MaxBytes: 20 * hour}}, 10 * time.Hour, "a"},
		"age limit":                  {10 * hour, []Log{{Name: "a", Share: all, MaxAge: 6 * time.Hour}}, Never, "a"},
		"age limit above the space":  {10 * hour, []Log{{Name: "a", Share: all, MaxAge: 12 * time.Hour}}, 10 * time.Hour, "a"},
		"one of two is limited":      {10 * hour, []Log{{Name: "a", Share: half, Held: holds(9 * hour), MaxBytes: 9 * hour}, {Name: "b", Share: half}}, 20 * time.Hour, "b"},
		"a segment expires":          {10 * hour, []Log{{Name: "a", Share: all, Held: []Aged{{43 * time.Hour, 20 * hour}}, MaxAge: 48 * time.Hour}}, 30 * time.Hour, "a"},
		"no stream":                  {10, nil, Never, ""},
	} {
		for i := range c.logs {
			c.logs[i].In = in
		}
		s := Space{Free: c.free, Logs: c.logs}
		if f := s.Full(); !(f.Likely == c.full || near(f.Likely, c.full)) || f.Stream != c.stream || f.Early > f.Likely || f.Latest < f.Likely {
			t.Errorf("%s: full in %v (%v to %v) because of %q, want %v, %q", name, f.Likely, f.Early, f.Latest, f.Stream, c.full, c.stream)
		}
	}
}

// A consumer catches up, stays behind, or loses records to a limit of size or age.
func TestReader(t *testing.T) {
	const hour = 3600.0
	past := make([]float64, day)
	for i := range past {
		past[i] = 10
	}
	for name, c := range map[string]struct {
		reader Reader
		want   Outcome
	}{
		"faster":             {Reader{Left: 100 * hour, Speed: 20}, Outcome{10 * time.Hour, Never}},
		"as fast":            {Reader{Left: 100 * hour, Speed: 10, OldestAge: 10 * time.Hour, MaxAge: 12 * time.Hour}, Outcome{Never, Never}},
		"stopped":            {Reader{Left: 100 * hour, OldestAge: 10 * time.Hour, MaxAge: 24 * time.Hour}, Outcome{Never, 14 * time.Hour}},
		"too slow for age":   {Reader{Left: 100 * hour, Speed: 5, OldestAge: 10 * time.Hour, MaxAge: 20 * time.Hour}, Outcome{Never, 20 * time.Hour}},
		"too slow for size":  {Reader{Left: 100 * hour, Speed: 5, MaxLeft: 150 * hour}, Outcome{Never, 10 * time.Hour}},
		"faster, other unit": {Reader{Left: 1000 * hour, Speed: 200, Scale: 10}, Outcome{10 * time.Hour, Never}},
	} {
		c.reader.In, c.reader.Past = flat(10), past
		got := c.reader.Outcome(.5)
		if got != c.want && !near(got.CaughtUp, c.want.CaughtUp) && !near(got.Loses, c.want.Loses) || (got.Loses == Never) != (c.want.Loses == Never) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// After a long time without rates a forecast is not sure.
func TestLongGap(t *testing.T) {
	y := work(21, 1)
	for i := 14 * day; i < 20*day; i++ {
		y[i] = math.NaN()
	}
	if f := Learn(y); f == nil || f.Sure {
		t.Error("sure after six days without rates")
	}
}

func BenchmarkLearn(b *testing.B) {
	y := make([]float64, 8*week)
	for i := range y {
		y[i] = 1000 + 500*math.Sin(float64(i)/day*2*math.Pi) + float64(i*7919%100)
	}
	for b.Loop() {
		Learn(y)
	}
}

// score is the error of forecasts relative to "the same as yesterday", and how many values their ranges covered.
type score struct{ short, long, in, all float64 }

func backTest(y []float64, ranges bool) (s score) {
	var mine, theirs [2]float64
	var in, all float64
	learn(y, week, func(l *learner, n int, p *past) {
		if n < week || n+Horizon > len(y) {
			return
		}
		for h := range Horizon {
			v := l.y[n+h]
			a, b := math.Abs(v-p.mix[h]), math.Abs(v-l.y[n+h-day])
			mine[1], theirs[1] = mine[1]+a, theirs[1]+b
			if h < 4 {
				mine[0], theirs[0] = mine[0]+a, theirs[0]+b
			}
		}
		if !ranges || n%(replayEvery*4) != 0 || len(l.residuals[0]) < minSamples {
			return
		}
		f := l.forecast(n, p)
		for h := range Horizon {
			if v := l.y[n+h]; v >= f.Low[h] && v <= f.High[h] {
				in++
			}
			all++
		}
	})
	return score{mine[0] / theirs[0], mine[1] / theirs[1], in, all}
}
