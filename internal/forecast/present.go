package forecast

import (
	"math"
	"slices"
	"time"
)

// PresentRate returns the present one of rates, which are those of each Step, oldest first. It is the mean of the last half hour, or of the
// time since the rate last doubled or halved. The last rate must be known.
func PresentRate(rates []float64) float64 {
	latest := rates[len(rates)-1]
	first := len(rates) - 1
	for first > max(0, len(rates)-stepsInSlot) && rates[first-1] > latest/2 && rates[first-1] < 2*latest {
		first--
	}
	return mean(rates[first:])
}

// Present returns the forecast that the PresentRate of rates goes on. Unknown rates are NaN. Its ranges include what the rates were in
// the last day, and are wider further ahead and if less of that day is known.
func Present(rates []float64) *Forecast {
	rate := PresentRate(rates)
	known := slices.DeleteFunc(slices.Clone(newest(rates, steps)), math.IsNaN)
	slices.Sort(known)
	usual := mean(known)
	f := new(Forecast)
	for h := range Horizon {
		doubt := math.Pow(leastDoubt+firstDoubt/math.Sqrt(float64(len(known))), min(.6+float64(h)/doubtSlots, 1))
		low, high := min(rate, usual)/doubt, max(rate, usual)*doubt // of the mean rate from now until slot h
		f.Mean[h] = rate
		f.Low[h] = min(low, quantile(known, .05)/doubt)
		f.High[h] = max(high, quantile(known, .95)*doubt)
		for i := range f.Excess[h] {
			q := min(max(float64(i)/10, slow), fast)
			f.Excess[h][i] = float64(h+1) * (max(q-likely, 0)*(high-rate) + max(likely-q, 0)*(low-rate)) / (fast - likely)
		}
	}
	return f
}

// Present widens its ranges by a factor. The values are tuned to the series of TestRealPresent.
const (
	leastDoubt = 1.1 // the factor with many rates
	firstDoubt = 3   // what it is higher with one rate
	doubtSlots = 30  // sets how fast it rises in the first hours
)

// Growth is how one log grows at present.
type Growth struct {
	Stream string
	Rate   float64 // bytes a second
	Most   float64 // bytes by which it can grow before retention deletes as much as arrives; may be infinite, or below 0
}

// oneByte is the forecast of one byte a second.
var oneByte = Present([]float64{1})

// FullAtPresentRates says when logs have used up free bytes if their rates stay as they are, and which stream has grown most by then. It
// returns Never if that takes more than a day. It needs no history, so it also serves a new node and a sudden flood.
func FullAtPresentRates(free float64, logs []Growth) (after time.Duration, stream string) {
	s := Space{Free: max(free, 0), Within: Horizon * Slot}
	for _, g := range logs {
		if g.Most > 0 {
			s.Logs = append(s.Logs, Log{Name: g.Stream, In: oneByte, Share: Share{Usual: g.Rate}, MaxBytes: g.Most})
		}
	}
	c := s.course(likely)
	after = c.full()
	if after == Never {
		return Never, ""
	}
	return after, c.grownMost(after)
}
