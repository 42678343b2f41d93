package forecast

import (
	"math"
	"slices"
)

// PresentRate returns the current rate of a series. rates has one value for each Step, oldest first, and the last one
// must be known. The result is the mean of the last half hour, or of the time since the rate last doubled or halved.
func PresentRate(rates []float64) float64 {
	latest := rates[len(rates)-1]
	first := len(rates) - 1
	for first > max(0, len(rates)-stepsInSlot) && rates[first-1] > latest/2 && rates[first-1] < 2*latest {
		first--
	}
	return mean(rates[first:])
}

// Present returns a forecast in which the current rate continues. Unknown rates are NaN. Its ranges include the rates
// of the last day. They are wider further ahead, and wider if less of that day is known.
func Present(rates []float64) *Forecast {
	rate := PresentRate(rates)
	known := slices.DeleteFunc(slices.Clone(newest(rates, steps)), math.IsNaN)
	slices.Sort(known)
	usual := mean(known)
	f := new(Forecast)
	for h := range Horizon {
		fullWidening := minWidening + extraWidening/math.Sqrt(float64(len(known)))
		widening := math.Pow(fullWidening, min(.6+float64(h)/wideningSlots, 1))
		// low and high bound the mean rate from now until slot h.
		low := min(rate, usual) / widening
		high := max(rate, usual) * widening
		f.Mean[h] = rate
		f.Low[h] = min(low, quantile(known, .05)/widening)
		f.High[h] = max(high, quantile(known, .95)*widening)
		// The quantile fast has the rate high, and the quantile slow the rate low. Those between are interpolated.
		for i := range f.Excess[h] {
			q := min(max(float64(i)/10, slow), fast)
			f.Excess[h][i] = float64(h+1) * (max(q-likely, 0)*(high-rate) + max(likely-q, 0)*(low-rate)) / (fast - likely)
		}
	}
	return f
}

// Present widens its ranges by a factor. The values are tuned to the series of TestRealPresent.
const (
	minWidening   = 1.1 // the factor with many rates
	extraWidening = 3   // how much larger the factor is if only one rate is known
	wideningSlots = 30  // sets how fast it rises in the first hours
)
