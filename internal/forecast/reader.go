package forecast

import (
	"cmp"
	"slices"
	"time"
)

// Reader describes a consumer's lag in one partition, for a simulation. Amounts may be records or bytes.
type Reader struct {
	Left      float64       // its lag
	Speed     float64       // how much it processes in a second
	In        *Forecast     // how much arrives for it in a second
	Scale     float64       // converts the unit of In and Past to that of Left and Speed; 0 means 1
	Past      []float64     // the mean arrival rate in each past half hour
	MaxLeft   float64       // the stream's size limit: retention deletes the part of the lag above it; 0: none
	MaxAge    time.Duration // the stream's age limit; 0: none
	OldestAge time.Duration // of the first record that is left
}

// Outcome says when a reader has caught up, and when it begins to lose records to retention. Either may be Never.
type Outcome struct{ CaughtUp, Loses time.Duration }

// Outcome simulates one reader alone. A reader that loses records does not count as caught up.
func (r *Reader) Outcome(q float64) Outcome {
	caughtUp, loses := Simulate([]Reader{*r}, q)
	if loses[0] != Never {
		caughtUp = Never
	}
	return Outcome{CaughtUp: caughtUp, Loses: loses[0]}
}

// Simulate says when a worker has caught up in all its partitions, and when each begins to lose records. Any of these
// may be Never. The speed that a partition does not need goes to the others, in proportion to their lag.
//
// q is the quantile of the traffic to simulate: 0.5 is the expected traffic, and higher values are more pessimistic.
func Simulate(partitions []Reader, q float64) (caughtUp time.Duration, loses []time.Duration) {
	all := make([]reading, len(partitions))
	loses = slices.Repeat([]time.Duration{Never}, len(partitions))
	for i := range partitions {
		all[i] = startReading(&partitions[i])
	}
	for t, step := time.Duration(0), time.Minute; t < Ahead*Slot; t += step {
		if t >= 2*Slot {
			step = Slot
		}
		var before float64 // the total lag before this step
		var lag float64    // the total lag after it, if each partition had only its own speed
		var spare float64  // what the partitions that catch up could have processed in addition
		for i := range all {
			r := &all[i]
			if t%Slot == 0 {
				r.rates = append(r.rates, max(0, r.In.rateAtQuantile(int(t/Slot), q)))
			}
			left := r.leftAfter(step)
			before += r.left
			lag += max(left, 0)
			spare += max(-left, 0)
		}
		if spare >= lag { // the worker catches up within this step; interpolate when
			return t + time.Duration(before/max(before+spare-lag, 1e-9)*float64(step)), loses
		}
		for i := range all {
			r := &all[i]
			usedBefore := r.retentionUsed(t)
			// The spare speed removes the same fraction of the lag in each partition.
			r.advance(t, step, max(r.leftAfter(step), 0)*(1-spare/lag))
			usedAfter := r.retentionUsed(t + step)
			// The reader begins to lose records within this step. Interpolate when.
			if usedAfter >= 1 && loses[i] == Never {
				loses[i] = t + time.Duration(max(1-usedBefore, 0)/max(usedAfter-usedBefore, 1e-9)*float64(step))
			}
		}
	}
	return Never, loses
}

// reading is a reader in a simulation.
type reading struct {
	*Reader
	scale  float64   // Reader.Scale, or its default
	left   float64   // the lag at the current time of the simulation
	rates  []float64 // of all half hours in which a record may have arrived
	oldest float64   // when the first record that is left arrived, as an index into rates
}

func startReading(r *Reader) reading {
	s := reading{Reader: r, scale: cmp.Or(r.Scale, 1), left: r.Left, rates: slices.Clone(r.Past)}
	s.oldest = s.index(-r.OldestAge)
	return s
}

// index returns a time from now as an index into rates.
func (r *reading) index(t time.Duration) float64 {
	return float64(len(r.Past)) + float64(t)/float64(Slot)
}

// leftAfter returns the lag after a step at the reader's own speed. It is negative if the reader has speed to spare.
func (r *reading) leftAfter(step time.Duration) float64 {
	return r.left + (r.rates[len(r.rates)-1]*r.scale-r.Speed)*step.Seconds()
}

// advance simulates the step that begins at t. left is the lag at its end.
func (r *reading) advance(t, step time.Duration, left float64) {
	if left == 0 {
		r.oldest = r.index(t + step)
	} else {
		processed := r.Speed*step.Seconds() + (r.leftAfter(step) - left) // with the speed that other partitions spare
		r.oldest = positionAfter(r.rates, r.oldest, processed, r.scale*Slot.Seconds())
	}
	r.left = left
}

// retentionUsed returns the fraction of the nearest retention limit that the lag takes at t. From 1 on, the reader
// loses records.
func (r *reading) retentionUsed(t time.Duration) (part float64) {
	if r.MaxLeft > 0 {
		part = r.left / r.MaxLeft
	}
	if r.MaxAge > 0 {
		part = max(part, (r.index(t)-r.oldest)*float64(Slot)/float64(r.MaxAge))
	}
	return part
}

// positionAfter advances the position of a reader by the amount that it has processed. Positions are fractional
// indexes into rates. Slot i holds the amount rates[i]*unit.
func positionAfter(rates []float64, at, amount, unit float64) float64 {
	for amount > 0 && at < float64(len(rates)) {
		i := int(max(at, 0))          // before the known rates, assume that of the first half hour
		until := float64(int(at) + 1) // the end of the slot
		if at < 0 {
			until = min(0, at+1)
		}
		inSlot := rates[i] * unit * (until - at)
		if inSlot > amount {
			return at + (until-at)*amount/inSlot
		}
		amount -= inSlot
		at = until
	}
	return at
}
