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

	"github.com/tidewire/tidewire/internal/forecast"
	"github.com/tidewire/tidewire/internal/testing/testenv"
)

const (
	tuning, heldOut = 0, 1 // the files alternate, in the order of their names

	meanRate   = 100 << 10 // to which each series is scaled in its first week
	learning   = 7 * daySteps
	eventSteps = 3 * hourSteps
	eventEvery = 17*hourSteps + 1 // so that events begin at all times of day
)

// realSeries returns every nth series, beginning with the one at the index from.
func realSeries(t *testing.T, from, nth int) (all []*trace) {
	names := testenv.SeriesFiles(t)
	for i := from; i < len(names); i += nth {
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
			if flood && tr.steps[i] <= max(limit, minFloodRate) || !flood && tr.steps[i] >= limit {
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
//
// It also prints how each duration does for the warning. That gets the shortest with at most 0.25 false alarms a month,
// which leaves a factor of four for other series.
func TestTune(t *testing.T) {
	series := realSeries(t, tuning, 2)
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
			if !flood {
				return s.silence(by, l.quiet) > 0
			}
			_, long := s.flood(by, l) // without longSteps, every flood is long
			return long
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
					rules = []rule{{0, 0, 12, 2, steps, factor, 0}, {0, 0, 18, 2, steps, factor, 0}, {0, 0, 12, 3, steps, factor, 0}}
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
	floods, by := addEvents(series, true), tuned
	for by.longSteps = 12; by.longSteps <= 30; by.longSteps += 6 {
		t.Logf("warning after %d steps: %v", by.longSteps, measure(series, floods, learned(true, by)))
	}
}

// compare prints how each finding and the simple detectors do, with the parameters from TestTune.
func compare(t *testing.T, series []*trace) (silence, note, warning score) {
	found := func(is func(Result) bool) detector {
		return func(tr, _ *trace, n int) bool {
			r, _ := tr.after(n).Detect()
			return is(r)
		}
	}
	try := func(name string, events []event, d detector) score {
		s := measure(series, events, d)
		t.Logf("%s: %v", name, s)
		return s
	}
	silences, floods := addEvents(series, false), addEvents(series, true)
	silence = try("silence", silences, found(func(r Result) bool { return r.Silent }))
	try("silence, fixed", silences, threshold(false, false, true, .25, 3))
	try("silence, yesterday", silences, threshold(false, true, true, 1e-6, 18))
	note = try("flood, note", floods, found(func(r Result) bool { return r.Flood }))
	warning = try("flood, warning", floods, found(func(r Result) bool { return r.Long }))
	try("flood, fixed", floods, threshold(true, false, true, 1.25, 9))
	try("flood, yesterday", floods, threshold(true, true, true, 4, 18))
	return silence, note, warning
}

// TestHeldOut measures the figures in docs/benchmarks.md.
func TestHeldOut(t *testing.T) {
	silence, note, warning := compare(t, realSeries(t, heldOut, 2))
	if silence.detected < .89 || silence.alarms > 29 || note.detected < .75 || note.alarms > 14 {
		t.Error("the notes are worse than the benchmarks say")
	}
	if warning.detected < .7 || warning.alarms > warning.months {
		t.Error("the warning is worse than the benchmarks say")
	}
}

// TestOtherSeries measures on all files of a directory, for series that have had no part in the tuning.
func TestOtherSeries(t *testing.T) {
	if _, _, warning := compare(t, realSeries(t, 0, 1)); warning.detected == 0 || warning.alarms > warning.months {
		t.Error("the warning finds nothing, or has more than one false alarm a stream and month")
	}
}
