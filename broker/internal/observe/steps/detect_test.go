package steps

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"
)

var noon = time.Date(2020, 1, 5, 12, 0, 0, 0, time.UTC)

// sampled returns what nodes report of a rate for some minutes: each 10 s, its mean over the window before.
func sampled(minutes float64, rate func(second float64) float64) (all []point) {
	window := rateWindow.Seconds()
	for end := 0.0; end <= 60*minutes; end += 10 {
		sum := 0.0
		for at := end - window + .25; at < end; at += .5 {
			sum += rate(at) * .5
		}
		all = append(all, point{noon.Add(time.Duration(end) * time.Second), sum / window})
	}
	return all
}

func publishStep(all []point) (Step, bool) {
	return metrics["stream"][0].stepIn(all, all[len(all)-1].at)
}

// levels is a rate that has each level from the second before it.
func levels(first float64, secondAndLevel ...float64) func(float64) float64 {
	return func(second float64) float64 {
		level := first
		for i := 0; i < len(secondAndLevel) && second >= secondAndLevel[i]; i += 2 {
			level = secondAndLevel[i+1]
		}
		return level
	}
}

func TestSteps(t *testing.T) {
	for name, c := range map[string]struct {
		minutes      float64
		rate         func(float64) float64
		at, from, to float64 // at is 0 if there is no step
	}{
		"a fall":                         {5, levels(100, 204, 10), 204, 100, 10},
		"with little history":            {2, levels(100, 77, 0), 77, 100, 0},
		"with too little history":        {1, levels(100, 25, 0), 0, 0, 0},
		"a third is missing":             {5, levels(300, 150, 200), 150, 300, 200},
		"a rise from nothing":            {5, levels(0, 181, 500), 181, 0, 500},
		"too fresh":                      {5, levels(100, 285, 0), 0, 0, 0},
		"too old":                        {24, levels(100, 200, 10), 0, 0, 0},
		"a quarter of an hour old":       {20, levels(100, 300, 10), 300, 100, 10},
		"too small":                      {5, levels(100, 200, 80), 0, 0, 0},
		"of a trickle":                   {5, levels(.5, 200, 0), 0, 0, 0},
		"the newer of two":               {10, levels(1000, 200, 100, 452, 50), 452, 100, 50},
		"a client comes and leaves":      {10, levels(0, 200, 100, 456, 0), 456, 100, 0},
		"a recovery":                     {10, levels(100, 200, 10, 400, 100), 0, 0, 0},
		"a recovery that has just begun": {10, levels(100, 200, 10, 585, 100), 0, 0, 0},
		"a burst that is over":           {10, levels(100, 300, 5000, 330, 100), 0, 0, 0},
		"a flood that is over":           {10, levels(100, 200, 5000, 400, 100), 400, 5000, 100},
		"a dip":                          {10, levels(100, 300, 0, 315, 100), 0, 0, 0},
		"a fall after a burst":           {10, levels(100, 300, 5000, 320, 100, 500, 10), 500, 100, 10},
		"a slow rise":                    {20, func(s float64) float64 { return 100 + s/4 }, 0, 0, 0},
	} {
		got, found := publishStep(sampled(c.minutes, c.rate))
		late := got.At.Sub(noon).Seconds() - c.at
		near := math.Abs(got.From-c.from) < 1 && math.Abs(got.To-c.to) < 1 && math.Abs(late) <= 3 && got.Latest.Sub(noon).Seconds() >= c.at
		if found != (c.at > 0) || found && !near {
			t.Errorf("%s: found %t: from %.0f to %.0f, %.1f s late", name, found, got.From, got.To, late)
		}
	}
}

// The detector finds a fall to a fifth in noisy series, and rarely finds a step in the noise alone.
func TestNoise(t *testing.T) {
	const runs = 200
	for name, c := range map[string]struct {
		noise      func(r *rand.Rand, i int) float64
		leastFound int
	}{
		"normal":      {func(r *rand.Rand, _ int) float64 { return max(100+20*r.NormFloat64(), 0) }, runs * 95 / 100},
		"log-normal":  {func(r *rand.Rand, _ int) float64 { return 100 * math.Exp(.3*r.NormFloat64()) }, runs * 90 / 100},
		"with spikes": {func(r *rand.Rand, _ int) float64 { return 100 + 2000*float64(r.IntN(20)/19) }, runs * 80 / 100},
		"cron job":    {func(_ *rand.Rand, i int) float64 { return 1000 * float64(i%6/5) }, 0},
		"exponential": {func(r *rand.Rand, _ int) float64 { return 100 * r.ExpFloat64() }, 0},
	} {
		found, wrong := 0, 0
		for run := range runs {
			r, fall := rand.New(rand.NewPCG(1, uint64(run))), 60+run%30
			quiet, fallen := make([]point, 100), make([]point, 100)
			for i := range quiet {
				quiet[i] = point{noon.Add(time.Duration(i) * 10 * time.Second), c.noise(r, i+run)}
				if fallen[i] = quiet[i]; i >= fall {
					fallen[i].value /= 5
				}
			}
			if _, has := publishStep(quiet); has {
				wrong++
			}
			if got, has := publishStep(fallen); has && got.At.Sub(quiet[fall].at).Abs() <= 30*time.Second {
				found++
			}
		}
		t.Logf("%s: %d found, %d false", name, found, wrong)
		if found < c.leastFound || wrong > runs/50 {
			t.Errorf("%s: of %d runs, %d steps were found, and %d are false", name, runs, found, wrong)
		}
	}
}
