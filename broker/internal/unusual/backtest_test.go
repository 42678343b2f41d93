//go:build series

package unusual

import (
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/forecast"
	"github.com/tidewire/tidewire/internal/testenv"
)

const (
	tuning, heldOut = 0, 1 // the files alternate, in the order of their names

	meanRate   = 100 << 10 // to which each series is scaled in its first week
	learning   = 7 * daySteps
	eventSteps = 3 * hourSteps
	eventEvery = 17*hourSteps + 1 // so that events begin at all times of day
)

// realSeries returns half of the series.
func realSeries(t *testing.T, half int) (all []*trace) {
	names := testenv.SeriesFiles(t)
	for i := half; i < len(names); i += 2 {
		text, err := os.ReadFile(names[i])
		if err != nil {
			t.Fatal(err)
		}
		var steps []float64
		var first time.Time
		for line := range strings.Lines(string(text)) {
			when, value, _ := strings.Cut(strings.TrimSpace(line), ",")
			at, err := time.Parse(time.DateTime, when)
			v, wrong := strconv.ParseFloat(value, 64)
			if err != nil || wrong != nil {
				continue
			}
			if first.IsZero() {
				first = at
			}
			for len(steps) <= int(at.Sub(first)/forecast.Step) { // a value also fills the gap before it
				steps = append(steps, v)
			}
		}
		if len(steps) < learning+daySteps {
			t.Fatalf("%s has less than eight days", names[i])
		}
		scale := meanRate / mean(steps[:learning])
		for j := range steps {
			steps[j] *= scale
		}
		all = append(all, traceOf(steps))
	}
	if len(all) == 0 {
		t.Fatal("the test needs at least two series")
	}
	return all
}

// detector reports whether there is an alarm after n steps. base is the series without the added event.
type detector func(tr, base *trace, n int) bool

// threshold alarms if so many steps in a row are beyond a factor of a reference. That is the mean of the first week, or
// of these hours yesterday. With extreme, it is the lowest or highest half hour there instead.
func threshold(flood, yesterday, extreme bool, factor float64, steps int) detector {
	reference, fixed := mean, make(map[*trace]float64)
	if extreme {
		if reference = slices.Min[[]float64]; flood {
			reference = slices.Max[[]float64]
		}
	}
	return func(tr, base *trace, n int) bool {
		if _, known := fixed[base]; !known {
			fixed[base] = reference(base.slots[:week])
		}
		for i := n - steps; i < n; i++ {
			limit := factor * fixed[base]
			if at := i/stepsInSlot - day; yesterday {
				limit = factor * reference(tr.slots[at-shift:at+shift+1])
			}
			if flood && tr.steps[i] <= max(limit, leastFlood) || !flood && tr.steps[i] >= limit {
				return false
			}
		}
		return true
	}
}

type event struct {
	tr, base *trace
	start    int
}

// addEvents returns copies of the series with one event each. A flood adds 3, 10 or 30 times the mean rate.
func addEvents(series []*trace, flood bool) (all []event) {
	for _, base := range series {
		for start := learning + hourSteps; start+eventSteps <= len(base.steps); start += eventEvery {
			steps := slices.Clone(base.steps[:start+eventSteps])
			for i := start; i < len(steps); i++ {
				if steps[i] += []float64{3, 10, 30}[len(all)%3] * meanRate; !flood {
					steps[i] = 0
				}
			}
			all = append(all, event{traceOf(steps), base, start})
		}
	}
	return all
}

type score struct {
	events                int
	detected, delay, cost float64 // share, median minutes, and mean minutes with a miss as twice the event's length
	alarms, months, worst float64 // on the unchanged series; worst is the most in a month of one series
}

func (s score) String() string {
	return fmt.Sprintf("%.1f%% of %d after %.0f min; %.2f false alarms a month (%.0f in %.1f months, worst series %.1f)",
		100*s.detected, s.events, s.delay, s.alarms/s.months, s.alarms, s.months, s.worst)
}

func measure(series []*trace, events []event, alarm detector) (s score) {
	for _, tr := range series {
		alarms, months, was := 0.0, float64(len(tr.steps)-learning)/float64(30*daySteps), false
		for n := learning + 1; n <= len(tr.steps); n++ {
			is := alarm(tr, tr, n)
			if is && !was {
				alarms++
			}
			was = is
		}
		s.alarms, s.months, s.worst = s.alarms+alarms, s.months+months, max(s.worst, alarms/months)
	}
	var delays []float64
	for _, e := range events {
		delay := 2 * float64(eventSteps) * forecast.Step.Minutes()
		for n := e.start + 1; n <= e.start+eventSteps; n++ {
			if alarm(e.tr, e.base, n) && !alarm(e.base, e.base, n) {
				delay = float64(n-e.start) * forecast.Step.Minutes()
				delays = append(delays, delay)
				break
			}
		}
		s.cost += delay / float64(len(events))
	}
	s.events, s.detected, s.delay = len(events), float64(len(delays))/float64(len(events)), quantile(delays, .5)
	return s
}

// TestTune prints for each detector the parameters with the least cost at up to 0.5 false alarms a month. If there are
// none, it prints those with the fewest false alarms.
func TestTune(t *testing.T) {
	series := realSeries(t, tuning)
	type key struct {
		base  *trace
		slots int
	}
	cache := make(map[key]levels) // an event is too recent to change the levels
	learned := func(flood bool, by rule) detector {
		return func(tr, base *trace, n int) bool {
			s, k := tr.after(n), key{base, n / stepsInSlot}
			l, known := cache[k]
			if !known {
				l = s.levels()
				cache[k] = l
			}
			return flood && s.flood(by, l) > 0 || !flood && s.silence(by, l.quiet) > 0
		}
	}
	for _, flood := range []bool{false, true} {
		events, least, best := addEvents(series, flood), make(map[string]float64), make(map[string]string)
		try := func(name string, d detector, parameters ...any) {
			s := measure(series, events, d)
			if cost := s.cost + 1e6*math.Dim(s.alarms/s.months, .5); best[name] == "" || cost < least[name] {
				least[name], best[name] = cost, fmt.Sprint(parameters, s)
			}
		}
		factors := []float64{1e-6, .001, .01, .05, .1, .25}
		if flood {
			factors = []float64{1, 1.25, 1.5, 2, 2.5, 3, 4, 6, 8, 10, 15, 25}
		}
		for _, steps := range []int{2, 3, 4, 6, 9, 12, 18, 24, 30} {
			for _, factor := range factors {
				for _, extreme := range []bool{false, true} {
					try("fixed", threshold(flood, false, extreme, factor, steps), extreme, factor, steps)
					try("yesterday", threshold(flood, true, extreme, factor, steps), extreme, factor, steps)
				}
			}
		}
		for _, steps := range []int{2, 3, 4} {
			for _, factor := range []float64{1.5, 2, 3, 4} {
				rules := []rule{{silentSteps: steps, pauses: factor}}
				if flood {
					rules = []rule{{0, 0, 12, 2, steps, factor}, {0, 0, 18, 2, steps, factor}, {0, 0, 12, 3, steps, factor}}
				}
				for _, by := range rules {
					try("learned", learned(flood, by), by)
				}
			}
		}
		for name, result := range best {
			t.Logf("flood %t, %s: %s", flood, name, result)
		}
	}
}

// TestHeldOut measures the figures in docs/benchmarks.md, with the parameters from TestTune.
func TestHeldOut(t *testing.T) {
	series := realSeries(t, heldOut)
	for _, c := range []struct {
		flood            bool
		detected, alarms float64
		fixed, yesterday detector
	}{
		{false, .89, 29, threshold(false, false, true, .25, 3), threshold(false, true, true, 1e-6, 18)},
		{true, .75, 14, threshold(true, false, true, 1.25, 9), threshold(true, true, true, 4, 18)},
	} {
		events := addEvents(series, c.flood)
		got := measure(series, events, func(tr, _ *trace, n int) bool {
			r, _ := tr.after(n).Detect()
			return c.flood && r.Flood || !c.flood && r.Silent
		})
		t.Logf("flood %t\nlearned: %v\nfixed: %v\nyesterday: %v", c.flood, got, measure(series, events, c.fixed), measure(series, events, c.yesterday))
		if got.detected < c.detected || got.alarms > c.alarms {
			t.Error("worse than the guide says")
		}
	}
}
