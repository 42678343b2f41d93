// Package unusual learns a stream's usual range for each half hour from its history, and detects a silence or a flood.
// It keeps no state and does no I/O, so a node that restarts gets the same result.
//
// The range comes from quantiles of earlier days. The intervals of forecast.Learn do not fit: that forecast follows
// the latest values, also those of a silence.
package unusual

import (
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
)

// The history has two resolutions: slots of half an hour, and shorter steps for the last day.
const (
	stepsInSlot = int(forecast.Slot / forecast.Step)
	day         = int(24 * time.Hour / forecast.Slot) // slots
	week        = 7 * day
	month       = 4 * week

	shift        = 2       // slots by which traffic may be early or late, as after a change to summer time
	staleSteps   = 2       // how many of the latest steps may be unknown, as after a restart
	minDays      = 5       // the least number of earlier days from which a range is computed
	quietPart    = 0.05    // of the median rate: up to that is silence, because a log also stores elections and commits
	minFloodRate = 1 << 10 // bytes a second
	minBusyRate  = 0.5     // bytes a second; an election stores less
)

// rule has the parameters of the detection; TestTune chooses their values. Durations are in steps of five minutes. A
// silence is a time without traffic where the stream usually has some. A flood is a time with far more than usual.
type rule struct {
	silentSteps int     // the shortest silence
	pauses      float64 // a silence is longer than the stream's short pauses by this factor
	floodSteps  int     // the shortest flood
	factor      float64 // a flood exceeds the usual range by this factor
	fastSteps   int     // the shortest flood that also exceeds the month's peak
	fastFactor  float64 // by this factor
	longSteps   int     // the shortest flood that gets a warning
}

var tuned = rule{silentSteps: 2, pauses: 2, floodSteps: 18, factor: 2, fastSteps: 4, fastFactor: 1.5, longSteps: 24}

// Series is the history of a stream in bytes a second. Unknown rates are NaN.
type Series struct {
	Slots []float64 // from forecast.Store.History
	Steps []float64 // from forecast.Store.Recent
	Now   time.Time // of both calls
}

// Result describes the latest rate of a series, in bytes a second.
type Result struct {
	Rate      float64
	Learned   bool    // the history is long enough for the fields below
	Low, High float64 // the usual range at this hour
	Quiet     float64 // the highest rate that counts as silence

	Silent, Flood bool
	Long          bool      // the flood has lasted long enough for a warning
	Since         time.Time // of the silence or the flood
}

// Detect judges the end of the series. It returns false if the latest rate is unknown.
func (s *Series) Detect() (r Result, known bool) {
	latest := 1 + s.gap(1)
	if latest > 1+staleSteps {
		return r, false
	}
	r.Rate = s.rate(latest)
	r.Low, r.High, r.Learned = s.usualRange(s.slot(latest), len(s.Slots))
	if !r.Learned {
		return r, true
	}
	l := s.levels()
	silence := s.silence(tuned, l.quiet)
	flood, long := s.flood(tuned, l)
	r.Quiet = l.quiet
	r.Silent = silence > 0
	r.Flood = flood > 0
	r.Long = long
	if first := max(silence, flood); first > 0 { // report the range from before it began
		r.Since = s.Now.Truncate(forecast.Step).Add(-time.Duration(first) * forecast.Step)
		if low, high, ok := s.usualRange(s.slot(latest), s.slot(first)); ok {
			r.Low, r.High = low, high
		}
	}
	return r, true
}

// levels are the rates that do not depend on the hour.
type levels struct {
	quiet float64 // the highest that counts as silence
	burst float64 // the 90th percentile: a rate that is usual at any hour
	peak  float64 // of the busiest half hour
}

// levels leaves out the last day, so that a flood does not raise its own limit.
func (s *Series) levels() levels {
	all := slices.DeleteFunc(slices.Clone(s.Slots[max(len(s.Slots)-month, 0):len(s.Slots)-day]), math.IsNaN)
	slices.Sort(all)
	idle, _ := slices.BinarySearch(all, minBusyRate)
	return levels{quiet: quietPart * quantile(all[idle:], .5), burst: quantile(all, .9), peak: quantile(all, 1)}
}

// Below, steps count backwards: step 1 has just ended. A slot is an index of Slots.

// slot returns the slot of a step. It is len(s.Slots) for the half hour that is not over.
func (s *Series) slot(step int) int {
	inCurrentSlot := int(s.Now.Unix() / int64(forecast.Step/time.Second) % int64(stepsInSlot)) // steps that have ended
	slotsBack := (step - inCurrentSlot + stepsInSlot - 1) / stepsInSlot                        // rounded up
	return len(s.Slots) - slotsBack
}

// rate returns the rate in a step. Before the last day, that is the mean of its slot.
func (s *Series) rate(step int) float64 {
	if step <= len(s.Steps) {
		return s.Steps[len(s.Steps)-step]
	}
	if slot := s.slot(step); step > day*stepsInSlot && slot >= 0 {
		return s.Slots[slot]
	}
	return math.NaN()
}

// gap counts the unknown steps from a step backwards, up to a day.
func (s *Series) gap(step int) (n int) {
	for n < day*stepsInSlot && math.IsNaN(s.rate(step+n)) {
		n++
	}
	return n
}

// usualRange returns the range of a slot, from the same time of earlier days. It uses only the slots before end. It leaves
// out the most extreme days, unless they are typical of this day of the week.
func (s *Series) usualRange(slot, end int) (low, high float64, ok bool) {
	var lows, highs, weekLows, weekHighs []float64
	for at := slot - day; at >= max(slot-month, 0); at -= day {
		// Skip a day whose window would reach end, or whose slot is unknown.
		if at+shift >= end || math.IsNaN(s.Slots[at]) {
			continue
		}
		// Each day contributes its extremes within shift slots of this time.
		low, high = s.Slots[at], s.Slots[at]
		for _, v := range s.Slots[max(at-shift, 0) : at+shift+1] {
			if !math.IsNaN(v) {
				low = min(low, v)
				high = max(high, v)
			}
		}
		lows = append(lows, low)
		highs = append(highs, high)
		if (slot-at)%week == 0 {
			weekLows = append(weekLows, low)
			weekHighs = append(weekHighs, high)
		}
	}
	if len(lows) < minDays || len(weekLows) == 0 {
		// The history is too short, or lacks this day of the week.
		return 0, 0, false
	}
	low = quantile(weekLows, .49) // the median; of two in the middle, the lower
	var working []float64         // without days off, such as weekends
	for i := range lows {
		if highs[i] >= low/10 {
			working = append(working, lows[i])
		}
	}
	// Leave out the days off only if they are a minority. If they are not, little traffic is usual.
	if 2*len(working) > len(lows) {
		lows = working
	}
	return min(quantile(lows, .15), low), max(quantile(highs, .85), quantile(weekHighs, .5)), true
}

// silence returns the first step of a silence, or 0. It compares with the time before the silence, for up to a week.
func (s *Series) silence(by rule, quiet float64) (first int) {
	known := 0
	// Go back to the last step with traffic. An unknown step neither ends the silence nor counts for its length.
	for step := 1; s.slot(step) >= 0; step++ {
		v := s.rate(step)
		if v > quiet {
			break
		}
		if !math.IsNaN(v) {
			first = step
			known++
		}
	}
	if quiet == 0 || known < by.silentSteps || first > week*stepsInSlot {
		return 0
	}
	began := s.slot(first)
	// A stream that gets records only now and then is silent after twice its longest pause.
	pause := longestPause(s.Slots[max(began-month, 0):began], quiet, month)
	if began >= week && known > 2*(pause+shift)*stepsInSlot {
		return first
	}
	// The means of half hours hide pauses of less than an hour.
	pause = longestPause(s.Steps[:max(len(s.Steps)-first, 0)], quiet, 2*stepsInSlot)
	// A shorter silence is reported only if the stream is usually busy at that time. missing is how many such steps it
	// needs: more than by.pauses times the stream's longest short pause.
	missing := max(by.silentSteps, int(by.pauses*float64(pause))+1)
	for step := first; step > 0; step-- {
		if low, _, _ := s.usualRange(s.slot(step), began); low >= minBusyRate && s.rate(step) < low/10 {
			missing--
			if missing == 0 {
				return first
			}
		}
	}
	return 0
}

// longestPause returns the length of the longest run of quiet rates that is shorter than limit.
func longestPause(rates []float64, quiet float64, limit int) (longest int) {
	run := 0
	for i, v := range rates {
		if v <= quiet {
			run++
		}
		if v > quiet || i == len(rates)-1 {
			if run < limit {
				longest = max(longest, run)
			}
			run = 0
		}
	}
	return longest
}

// flood returns the first step of a flood, or 0, and whether it has lasted long enough for a warning.
func (s *Series) flood(by rule, l levels) (first int, long bool) {
	known, extreme := 0, 0
	// Go back while the rate is far above both the burst level and the usual range of its hour. known counts these
	// steps, and extreme counts those that also exceed the peak.
	for step := 1; step <= week*stepsInSlot; step++ {
		v := s.rate(step)
		if math.IsNaN(v) {
			continue
		}
		if v <= max(by.factor*l.burst, minFloodRate) {
			break
		}
		if _, high, ok := s.usualRange(s.slot(step), len(s.Slots)); !ok || v <= by.factor*high {
			break
		}
		first = step
		known++
		if v > by.fastFactor*l.peak {
			extreme++
		}
	}
	// After an outage, clients send their backlog, which is no flood. So allow for the steps that this takes at the
	// flood's rate. They may need one step to reconnect.
	backlog := int(float64(max(s.gap(first+1), s.gap(first+2))) / (by.factor - 1))
	// A flood is either long (floodSteps), or short and extreme (fastSteps).
	if known < by.floodSteps+backlog && extreme < by.fastSteps+backlog {
		return 0, false
	}
	return first, known >= by.longSteps+backlog
}

// quantile sorts the values and returns the one nearest to a quantile; 0 if there are none.
func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[int(math.Round(q*float64(len(values)-1)))]
}
