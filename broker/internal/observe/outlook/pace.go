package outlook

import "slices"

const (
	paceSeconds = 300 // the longest time over which a rate is taken
	// A rate has changed if it differs by changeFactor in each of the last changeSpans spans of about 10 seconds.
	changeFactor = 1.15
	changeSpans  = 3
	spanSeconds  = 9 // a little less than two samples, whose times vary
)

// Pace measures a current rate: the mean of five minutes, or of the time since the rate last changed. A change has to last
// for 30 seconds, so batches and short bursts are averaged. The zero value is ready for use.
type Pace struct{ samples samples }

// sample is the rate during a number of seconds.
type sample struct{ rate, seconds float32 }

// samples are oldest first.
type samples []sample

// Add adds the rate of the last few seconds.
func (p *Pace) Add(rate, seconds float64) {
	all := append(p.samples, sample{rate: float32(rate), seconds: float32(seconds)})
	_, keep := all.cut(paceSeconds)
	if before, spans := keep.spans(); len(before) > 0 {
		lowest, highest := spans[0], spans[changeSpans-1]
		rose := lowest > before.mean()*changeFactor
		// A fall is measured against the median: the pauses between batches are below the mean, but not below the median.
		fell := highest < before.median()/changeFactor
		if rose || fell {
			// All of the last spans agree on a new rate. Forget the samples from before the change.
			keep = keep[len(before):]
		}
	}
	p.samples = all[:copy(all, keep)]
}

// Rate returns the current rate.
func (p *Pace) Rate() float64 { return p.samples.mean() }

// Typical returns the median rate of the last three spans, about 30 seconds. A single jump does not affect it.
func (p *Pace) Typical() float64 {
	_, spans := p.samples.spans()
	return spans[changeSpans/2]
}

// Continues reports whether the last 10 seconds had at least half of Rate. That is false after a burst.
func (p *Pace) Continues() bool {
	_, last := p.samples.cut(spanSeconds)
	return last.mean() >= p.Rate()/2
}

// cut splits off the fewest last samples that cover the given seconds.
func (s samples) cut(seconds float32) (before, last samples) {
	i := len(s)
	for ; i > 0 && seconds > 0; i-- {
		seconds -= s[i-1].seconds
	}
	return s[:i], s[i:]
}

// spans returns the rates of the last spans, lowest first, and the samples before them.
func (s samples) spans() (before samples, rates [changeSpans]float64) {
	for i := range rates {
		var last samples
		s, last = s.cut(spanSeconds)
		rates[i] = last.mean()
	}
	slices.Sort(rates[:])
	return s, rates
}

func (s samples) mean() float64 {
	var amount, seconds float64
	for _, one := range s {
		amount += float64(one.rate) * float64(one.seconds)
		seconds += float64(one.seconds)
	}
	if seconds == 0 {
		return 0
	}
	return amount / seconds
}

func (s samples) median() float64 {
	rates := make([]float32, 0, 64) // on the stack
	for _, one := range s {
		rates = append(rates, one.rate)
	}
	slices.Sort(rates)
	return float64(rates[len(rates)/2])
}
