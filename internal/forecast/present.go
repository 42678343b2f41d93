package forecast

import (
	"math"
	"slices"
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
