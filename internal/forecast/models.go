package forecast

import (
	"math"
	"slices"
)

// The forecasters. They see half-hour means and look one day ahead.
const (
	last        = iota // the latest value
	median24h          // the median of the latest day
	lastWeek           // the same time a week ago
	holtWinters        // exponential smoothing with a daily season
	dayProfile         // the median of the same time on earlier days, at the present level
	regression         // a linear model that learns as it goes
	models
)

// smoothers are damped additive Holt-Winters models with different parameters. The one with the least recent error
// forecasts.
type smoothers [12]smoother

type smoother struct {
	level, trend float64
	season       [day]float64
	err          float64
}

const damping = 0.95

func newSmoothers(first []float64) *smoothers {
	var s smoothers
	level := mean(first)
	for i := range s {
		s[i].level = level
		for j, v := range first {
			s[i].season[j] = v - level
		}
	}
	return &s
}

// add updates all models with the value y of slot i. a, b and g are the smoothing factors of level, trend and season.
func (s *smoothers) add(i int, y float64) {
	k := 0
	for _, a := range [...]float64{.05, .2, .5} {
		for _, b := range [...]float64{0, .02} {
			for _, g := range [...]float64{.05, .2} {
				m := &s[k]
				season := &m.season[i%day]
				m.err += math.Abs(y - m.level - damping*m.trend - *season)
				before := m.level
				m.level = a*(y-*season) + (1-a)*(m.level+damping*m.trend)
				m.trend = b*(m.level-before) + (1-b)*damping*m.trend
				*season = g*(y-m.level) + (1-g)**season
				k++
			}
		}
	}
}

// forecast writes to out the forecast of the best model for the day that begins at slot n.
func (s *smoothers) forecast(n int, out *[Horizon]float64) {
	best := &s[0]
	for i := range s {
		if s[i].err < best.err {
			best = &s[i]
		}
	}
	sum := 0.0
	power := 1.0
	for h := range out {
		power *= damping
		sum += power
		out[h] = best.level + sum*best.trend + best.season[(n+h)%day]
	}
}

// usual returns the typical value of slot i: the median of that time on the seven days before. With a full week of
// history, it is the average of that median and the value a week ago.
func usual(y []float64, i int) float64 {
	var buf [7]float64
	v := buf[:0]
	for d := 1; d <= 7 && i-d*day >= 0; d++ {
		v = append(v, y[i-d*day])
	}
	m := median(v)
	if len(v) == 7 {
		m = (m + y[i-week]) / 2
	}
	return m
}

// profile forecasts the usual values of a day, corrected by the current deviation from them. Half of the last day's
// median deviation stays. The rest of the latest deviation decays at the rate of the deviations' autocorrelation.
func profile(y, usual []float64, out *[Horizon]float64) {
	n := len(y)
	var r [day]float64
	for i := range r {
		r[i] = y[n-day+i] - usual[n-day+i]
	}
	level := median(append([]float64(nil), r[:]...))
	num, den := 0.0, 1e-12
	for i := 1; i < day; i++ {
		num += (r[i] - level) * (r[i-1] - level)
		den += (r[i-1] - level) * (r[i-1] - level)
	}
	lasts := max(0, min(.98, num/den))
	p := 1.0
	for h := range out {
		p *= lasts
		out[h] = usual[n+h] + level/2 + p*(r[day-1]-level/2)
	}
}

// features is how many inputs the regression has.
const features = 9

// ridge is a ridge regression that slowly forgets old observations. It begins with fixed weights. The weights w solve
// a·w = b.
type ridge struct {
	a    [features][features]float64
	b, w [features]float64
}

func newRidge() *ridge {
	r := &ridge{w: [features]float64{.5, .05, .05, .03, .3, -.05, .02, .1, .1}}
	const trust = 30 // in observations
	for i := range r.a {
		r.a[i][i] = trust
		r.b[i] = trust * r.w[i]
	}
	return r
}

func (r *ridge) add(x *[features]float64, y float64) {
	const keep = 0.9998
	for i := range r.a {
		for j := range r.a[i] {
			r.a[i][j] = r.a[i][j]*keep + x[i]*x[j]
		}
		r.b[i] = r.b[i]*keep + x[i]*y
	}
}

// solve computes the weights from the observations so far.
func (r *ridge) solve() {
	a := r.a
	b := r.b
	for i := range a {
		a[i][i] += 1e-6
	}
	for i := range a { // Gaussian elimination of a symmetric positive definite matrix
		for k := i + 1; k < features; k++ {
			f := a[k][i] / a[i][i]
			for j := i; j < features; j++ {
				a[k][j] -= f * a[i][j]
			}
			b[k] -= f * b[i]
		}
	}
	for i := features - 1; i >= 0; i-- {
		s := b[i]
		for j := i + 1; j < features; j++ {
			s -= a[i][j] * r.w[j]
		}
		r.w[i] = s / a[i][i]
	}
}

func (r *ridge) predict(x *[features]float64) (s float64) {
	for i, v := range x {
		s += r.w[i] * v
	}
	return s
}

// inputs describes the history before slot n to the regression. Values are relative to scale, the mean of three days.
type inputs struct {
	y      []float64
	n      int
	scale  float64
	day    float64 // the mean of the last day
	change float64 // the latest value, minus that of a day before
	hours  float64 // the mean of the last two hours, minus that of a day before
	at     float64 // the latest value
}

func newInputs(y, sums []float64, n int) inputs {
	over := func(from, to int) float64 { return (sums[to] - sums[from]) / float64(to-from) }
	in := inputs{y: y, n: n, scale: over(max(0, n-3*day), n) + 1e-9}
	in.day = over(n-day, n) / in.scale
	in.at = y[n-1] / in.scale
	in.change = in.at - y[n-1-day]/in.scale
	in.hours = (over(n-4, n) - over(n-4-day, n-day)) / in.scale
	return in
}

// fill writes to x the features for the slot that lies h slots ahead.
func (in *inputs) fill(h int, x *[features]float64) {
	i := in.n + h
	yesterday := in.y[i-day] / in.scale
	before := in.y[i-2*day] / in.scale
	weekAgo := (yesterday + before) / 2
	if i >= week {
		weekAgo = in.y[i-week] / in.scale
	}
	fades := fade[h]
	*x = [features]float64{1, yesterday, before, weekAgo, in.day, in.change * fades, in.hours, in.hours * fades,
		in.at * fades}
}

// fade is how much of a present deviation is left after so many slots.
var fade = func() (f [Horizon]float64) {
	for h := range f {
		f[h] = math.Exp(-float64(h) / 8)
	}
	return f
}()

func mean(a []float64) float64 {
	s := 0.0
	for _, v := range a {
		s += v
	}
	return s / math.Max(1, float64(len(a)))
}

// median returns the median of a. It sorts a in place.
func median(a []float64) float64 {
	slices.Sort(a)
	return quantile(a, .5)
}

// quantile returns a quantile of sorted values; 0 if there are none.
func quantile(sorted []float64, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	at := q * float64(len(sorted)-1)
	i := int(at)
	if i+1 >= len(sorted) {
		return sorted[len(sorted)-1]
	}
	return sorted[i] + (at-float64(i))*(sorted[i+1]-sorted[i])
}
