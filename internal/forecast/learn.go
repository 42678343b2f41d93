package forecast

import (
	"math"
	"slices"
	"time"
)

// This file makes a forecast from a history. Several models (models.go) each predict the next day, and the forecast is
// their weighted mean. The learner replays the forecasts that it would have made in the past, and compares them with
// what happened. These errors give the weights of the models, and the range around the forecast.
//
// Throughout, y is the history with one value for each slot, n is an index of y, and h counts the slots ahead of n.

const (
	// Slot is the time for which a forecast has one value.
	Slot = 30 * time.Minute
	// Horizon is how many slots a forecast has: a day.
	Horizon = 48

	// day and week are numbers of slots.
	day  = 48
	week = 7 * day

	// replayEvery is the number of slots between two of the past forecasts that the learner replays.
	replayEvery = 6
	// maxResiduals is how many errors of past forecasts decide the range: those of about 20 days.
	maxResiduals = 160
	// maxRecords is how many past forecasts make up the Record of accuracy: those of two weeks.
	maxRecords = 2 * week / replayEvery
	// minSamples is how many errors a range or a judgement needs.
	minSamples = 12
)

// Forecast is what a rate will be in each half hour of the next day.
type Forecast struct {
	Mean      [Horizon]float64
	Low, High [Horizon]float64 // 90% of the values should lie between them
	// Sure is false if less than a week is known, if more than half of the last week is missing, or if there are too
	// few past forecasts to judge.
	Sure   bool
	Record Record

	Later  []float64            // the rates that repeat after the day; see At
	Excess [Horizon][11]float64 // quantiles, in steps of 10%, of the error in the sum of all slots up to this one; see Over
}

// Record is the track record of earlier forecasts of the same series. Errors are means over two weeks, in the unit of
// the series.
type Record struct {
	Forecasts int     // how many were compared with the actual values; 0: there is no record yet
	Error     float64 // of the forecasts
	Yesterday float64 // of "the same as yesterday at this time"
	Level     float64 // the mean of the actual values
	Present   float64 // the error of "the same as in the latest half hour"
}

// Worse reports whether the forecasts were worse than "the same as yesterday". Such a forecast is not worth a warning.
// A difference below 2% of the level does not count: a rate that repeats exactly leaves nothing to improve.
func (r *Record) Worse() bool {
	return r.Forecasts >= minSamples && r.worseThan(r.Yesterday)
}

// BeatsPresent reports whether the learned forecast should take over from that of Present. It needs a record, and it
// wins a tie.
func (r *Record) BeatsPresent() bool { return r.Forecasts > 0 && !r.worseThan(r.Present) }

// worseThan reports whether the error of the forecasts exceeds another error by more than 2% of the level.
func (r *Record) worseThan(other float64) bool { return r.Error > other+r.Level/50+1e-6 }

// past is a replayed forecast that waits to be compared with the actual values.
type past struct {
	n     int                      // the first slot that it forecasts
	parts [models][Horizon]float64 // the forecast of each model
	mix   [Horizon]float64         // their weighted mean

	spread float64 // learner.spread at that time
}

// learner goes through a history and repeats the forecasts that would have been made. So a forecast needs no state
// besides the history.
type learner struct {
	y          []float64 // the history: one mean for each slot
	sums       []float64 // of all values before the index
	usual      []float64 // the usual value of each slot, from earlier days
	smooth     *smoothers
	smoothNext int // the index of the next value that smooth learns from
	ridge      *ridge
	ridgeNext  int // the index of the next value that ridge learns from

	scale   float64            // the mean difference between a value and yesterday's
	errs    [models][3]float64 // the recent error of each model in each span, relative to scale
	pending []past             // the replayed forecasts whose day is not over yet

	residuals     [Horizon][]float64 // errors of past forecasts
	sumResiduals  [Horizon][]float64 // errors of the sum of all slots until then, relative to spread
	spread        float64            // the recent error of forecasts for more than 8 hours ahead
	withAllModels int                // how many compared forecasts were made with all models
	record        []Record
}

// span classifies a slot by how far ahead it is: 0 for up to 2 hours, 1 for up to 8, and 2 for the rest of the day. The
// models have separate weights for each span.
func span(h int) int {
	switch {
	case h < 4:
		return 0
	case h < 16:
		return 1
	}
	return 2
}

// Learn returns the forecast for the half hours that follow y, the half-hour means until now, oldest first. Unknown
// values are NaN. It returns nil if less than a day is known.
func Learn(y []float64) *Forecast {
	var f *Forecast
	learn(y, len(y), func(l *learner, n int, p *past) {
		if n == len(y) {
			f = l.forecast(n, p)
		}
	})
	if f != nil {
		missing := 0
		for _, v := range newest(y, week) {
			if math.IsNaN(v) {
				missing++
			}
		}
		f.Sure = f.Sure && missing <= week/2
	}
	return f
}

// learn replays the forecasts of the history y, oldest first, and calls visit with each. The forecasts begin at the
// slots whose distance from end is a multiple of replayEvery.
func learn(y []float64, end int, visit func(*learner, int, *past)) {
	if len(y) < day {
		return
	}
	y = fill(y)
	l := &learner{
		y:          y,
		sums:       make([]float64, len(y)+1),
		usual:      make([]float64, len(y)+day),
		ridge:      newRidge(),
		ridgeNext:  3 * day,
		smooth:     newSmoothers(y[:day]),
		smoothNext: day,
	}
	for i, v := range y {
		l.sums[i+1] = l.sums[i] + v
	}
	for i := range l.usual {
		l.usual[i] = usual(y, i)
	}
	// start is the first such slot with a day of history before it.
	start := day + ((end-day)%replayEvery+replayEvery)%replayEvery
	for n := start; n <= len(y); n += replayEvery {
		// The scale follows the history until that has a week, and is fixed from then on.
		if n < week+replayEvery {
			l.newScale(min(n, week))
		}
		l.compare(n)
		p := l.predict(n)
		visit(l, n, p)
		l.pending = append(l.pending, *p)
	}
}

// fill replaces unknown values by those of the day before, and negative ones by 0.
func fill(y []float64) []float64 {
	out := make([]float64, len(y))
	for i, v := range y {
		switch {
		case !math.IsNaN(v) && !math.IsInf(v, 0):
			out[i] = max(0, v)
		case i >= day:
			out[i] = out[i-day]
		case i > 0:
			out[i] = out[i-1]
		}
	}
	return out
}

// newScale sets the scale from the first n values. Once there is a week of them, all models begin with the same weight.
func (l *learner) newScale(n int) {
	diff := 0.0
	for i := day; i < n; i++ {
		diff += math.Abs(l.y[i] - l.y[i-day])
	}
	// There is no earlier day yet, or the days are equal. The errors are divided by the scale, so take it from the size
	// of the values.
	if diff == 0 {
		diff = l.sums[n] / 100
	}
	l.scale = diff/float64(max(n-day, 1)) + 1e-9
	if n == week || l.spread == 0 {
		for m := range l.errs {
			l.errs[m] = [3]float64{1, 1, 1}
		}
		l.spread = l.scale
	}
}

// compare takes the pending forecasts whose day is over at slot n, and compares them with the actual values. It updates
// the error of each model, the errors for the ranges, and the track record.
func (l *learner) compare(n int) {
	for len(l.pending) > 0 && l.pending[0].n+Horizon <= n {
		p := &l.pending[0]
		actual := l.y[p.n : p.n+Horizon]
		// A forecast from the first week was made without some of the models, and their weights start again after it.
		outdated := p.n < week && n >= week
		if !outdated {
			l.updateModelErrors(p, actual)
		}
		if p.n >= week {
			l.withAllModels++
			// The first week had fewer models. Drop its errors as soon as there are enough later ones.
			if l.withAllModels == minSamples {
				for h := range l.residuals {
					l.residuals[h] = newest(l.residuals[h], minSamples-1)
					l.sumResiduals[h] = newest(l.sumResiduals[h], minSamples-1)
				}
				l.record = newest(l.record, minSamples-1)
			}
		}
		var (
			errSum    float64 // the signed errors of all slots so far
			err       float64 // the mean absolute error
			yesterday float64 // the same for "the same as yesterday"
			present   float64 // the same for "the same as in the latest half hour"
			far       float64 // the same for the slots more than 8 hours ahead
			level     float64 // the mean of the actual values
		)
		for h, v := range actual {
			e := v - p.mix[h]
			errSum += e
			err += math.Abs(e) / Horizon
			yesterday += math.Abs(v-l.y[p.n+h-day]) / Horizon
			present += math.Abs(v-p.parts[last][h]) / Horizon
			level += v / Horizon
			if span(h) == 2 {
				far += math.Abs(e) / (Horizon - 16)
			}
			l.residuals[h] = newest(append(l.residuals[h], e), maxResiduals)
			l.sumResiduals[h] = newest(append(l.sumResiduals[h], errSum/p.spread), maxResiduals+40)
		}
		if !outdated {
			l.spread = .8*l.spread + .2*max(far, l.scale/1000)
		}
		l.record = newest(append(l.record, Record{
			Error:     err,
			Yesterday: yesterday,
			Level:     level,
			Present:   present,
		}), maxRecords)
		l.pending = l.pending[1:]
	}
}

// updateModelErrors adds the errors that each model has made in p to its moving averages.
func (l *learner) updateModelErrors(p *past, actual []float64) {
	for m := range p.parts {
		var sum, count [3]float64 // by span
		for h, v := range actual {
			sum[span(h)] += math.Abs(v - p.parts[m][h])
			count[span(h)]++
		}
		for s := range sum {
			l.errs[m][s] = .9*l.errs[m][s] + .1*sum[s]/count[s]/l.scale
		}
	}
}

// newest returns the last n values.
func newest[T any](a []T, n int) []T { return a[max(0, len(a)-n):] }

// predict forecasts from the values before slot n.
func (l *learner) predict(n int) *past {
	p := &past{n: n, spread: l.spread}
	y := l.y[:n]
	mid := median(slices.Clone(y[n-day:]))
	for h := range Horizon {
		p.parts[last][h] = y[n-1]
		p.parts[median24h][h] = mid
	}
	// Without a week of history, only the models before holtWinters are used, and yesterday stands in for last week.
	modelsInUse := holtWinters
	copy(p.parts[lastWeek][:], y[n-day:])
	if n >= week {
		modelsInUse = models
		copy(p.parts[lastWeek][:], y[n-week:])
		for ; l.smoothNext < n; l.smoothNext++ {
			l.smooth.add(l.smoothNext, y[l.smoothNext])
		}
		l.smooth.forecast(n, &p.parts[holtWinters])
		profile(y, l.usual, &p.parts[dayProfile])
		l.regress(n, &p.parts[regression])
	}
	// Mix the models. The weight of a model falls with the fourth power of its recent error.
	for h := range Horizon {
		total := 0.0
		for m := range modelsInUse {
			e := l.errs[m][span(h)] + .01
			w := 1 / (e * e * e * e)
			total += w
			p.mix[h] += w * p.parts[m][h]
		}
		p.mix[h] = max(0, p.mix[h]/total)
	}
	return p
}

// regress trains the regression on the values before slot n that it has not seen, and writes its forecast to out.
func (l *learner) regress(n int, out *[Horizon]float64) {
	var x [features]float64
	for ; l.ridgeNext+Horizon <= n; l.ridgeNext++ {
		// Each slot whose next day is known gives training samples at five distances. Targets are capped at five times
		// the scale, so that one spike does not dominate the fit.
		in := newInputs(l.y, l.sums, l.ridgeNext)
		for _, h := range [...]int{0, 3, 11, 23, 47} {
			in.fill(h, &x)
			l.ridge.add(&x, min(5, l.y[l.ridgeNext+h]/in.scale))
		}
	}
	l.ridge.solve()
	in := newInputs(l.y, l.sums, n)
	for h := range out {
		in.fill(h, &x)
		out[h] = in.scale * l.ridge.predict(&x)
	}
}

// forecast adds to the latest forecast what the errors of the earlier ones say about it.
func (l *learner) forecast(n int, p *past) *Forecast {
	f := &Forecast{Mean: p.mix, Sure: n >= week && len(l.residuals[0]) >= minSamples}
	for _, r := range l.record {
		f.Record.Error += r.Error / float64(len(l.record))
		f.Record.Yesterday += r.Yesterday / float64(len(l.record))
		f.Record.Level += r.Level / float64(len(l.record))
		f.Record.Present += r.Present / float64(len(l.record))
	}
	f.Record.Forecasts = len(l.record)
	l.setRanges(n, f)
	l.setSimulationInputs(n, f)
	return f
}

// setSimulationInputs sets Later and Excess, which the simulations of disks and readers need.
func (l *learner) setSimulationInputs(n int, f *Forecast) {
	f.Later = l.y[max(0, n-week):n]
	for h := range f.Excess {
		sorted := slices.Clone(l.sumResiduals[h])
		slices.Sort(sorted)
		for q := range f.Excess[h] {
			f.Excess[h][q] = quantile(sorted, float64(q)/10) * l.spread
		}
	}
}

// setRanges sets Low and High: halfway between the quantiles of past errors, which are too narrow, and those of a
// normal distribution, which are too wide. Without past errors, the range is that of the latest day.
func (l *learner) setRanges(n int, f *Forecast) {
	if len(l.residuals[0]) < minSamples {
		today := slices.Clone(l.y[n-day : n])
		slices.Sort(today)
		for h := range Horizon {
			f.Low[h] = min(f.Mean[h], quantile(today, .05))
			f.High[h] = max(f.Mean[h], quantile(today, .95))
		}
		return
	}
	var r []float64
	for h := range Horizon {
		r = r[:0]
		// Pool the errors of the neighbouring slots, to have more samples for the quantiles.
		for j := max(0, h-2); j <= min(Horizon-1, h+2); j++ {
			r = append(r, l.residuals[j]...)
		}
		slices.Sort(r)
		square := 0.0
		for _, e := range r {
			square += e * e
		}
		// 90% of a normal distribution lie within 1.645 standard deviations.
		normal := 1.645 * math.Sqrt(square/float64(len(r)))
		f.Low[h] = max(0, f.Mean[h]+min(0, (quantile(r, .05)-normal)/2))
		f.High[h] = f.Mean[h] + max(0, (quantile(r, .95)+normal)/2)
	}
}

// At returns the rate in slot h, which may lie after the horizon: there the rates of the last week repeat.
func (f *Forecast) At(h int) float64 {
	if h < Horizon {
		return f.Mean[h]
	}
	if len(f.Later) < week {
		return f.Mean[h%Horizon]
	}
	return f.Later[h%week]
}

// Over returns the quantile q of the amount by which the actual sum of slots 0 to h will exceed the forecast sum.
func (f *Forecast) Over(h int, q float64) float64 {
	at := f.Excess[min(h, Horizon-1)]
	v := quantile(at[:], q)
	if h >= Horizon {
		v *= float64(h+1) / Horizon
	}
	return v
}

// rateAtQuantile returns the rate in slot h for a scenario whose total traffic is the quantile q of all scenarios. 0.5
// is the expected scenario.
func (f *Forecast) rateAtQuantile(h int, q float64) float64 {
	rate := f.At(h)
	if q == likely {
		return rate
	}
	// Over is a quantile of the sum up to a slot. The share of slot h is the difference between two such sums.
	if h > 0 {
		rate -= f.Over(h-1, q)
	}
	return rate + f.Over(h, q)
}
