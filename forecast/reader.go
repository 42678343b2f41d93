package forecast

import (
	"cmp"
	"slices"
	"time"
)

// Reader is a consumer that has something left to read. Amounts may be records or bytes.
type Reader struct {
	Left      float64   // what it has not finished
	Speed     float64   // what it finishes in a second
	In        *Forecast // what comes for it in a second
	Scale     float64   // the unit of In and Past in that of Left and Speed; 0 means 1
	Past      []float64 // what came in each half hour until now, as a mean rate
	MaxLeft   float64   // retention deletes what is further behind; 0: never
	MaxAge    time.Duration
	OldestAge time.Duration // of the first record that is left
}

// Outcome says when a reader has caught up, and when it begins to lose records to retention. Either may be Never.
type Outcome struct{ CaughtUp, Loses time.Duration }

// Outcome simulates the reader, minute by minute. If more comes than expected, with the probability 1-q, it takes longer. 0.5 is the expected course.
func (r *Reader) Outcome(q float64) Outcome {
	const step = time.Minute
	scale := cmp.Or(r.Scale, 1)
	rates := slices.Clone(r.Past) // of all half hours that a record may have come in
	now := float64(len(rates))
	oldest := now - float64(r.OldestAge)/float64(Slot) // when the first record came that is left, as an index into rates
	for t, left := time.Duration(0), r.Left; t < Ahead*Slot; t += step {
		if t%Slot == 0 {
			rates = append(rates, max(0, r.In.in(int(t/Slot), q)))
		}
		before := left
		if left += (rates[len(rates)-1]*scale - r.Speed) * step.Seconds(); left <= 0 {
			return Outcome{t + time.Duration(before/max(before-left, 1e-9)*float64(step)), Never}
		}
		oldest = passed(rates, oldest, r.Speed*step.Seconds(), scale*Slot.Seconds())
		if age := t + step + time.Duration((now-oldest)*float64(Slot)); r.MaxLeft > 0 && left >= r.MaxLeft || r.MaxAge > 0 && age >= r.MaxAge {
			return Outcome{Never, t}
		}
	}
	return Outcome{Never, Never}
}

// Range returns when the reader begins to lose records in a fast and in a slow course. It is between them with a probability of 80%.
func (r *Reader) Range() (early, latest time.Duration) {
	expected := r.Outcome(likely).Loses
	return min(r.Outcome(fast).Loses, expected), max(r.Outcome(slow).Loses, expected)
}

// passed returns where a reader is that has finished amount since at. Both are indexes into rates, which hold unit each.
func passed(rates []float64, at, amount, unit float64) float64 {
	for amount > 0 && at < float64(len(rates)) {
		i := int(max(at, 0))
		if at < 0 { // older than what is known: as if its rate was that of the first half hour
			i = 0
		}
		until := float64(int(at) + 1)
		if at < 0 {
			until = min(0, at+1)
		}
		holds := rates[i] * unit * (until - at)
		if holds > amount {
			return at + (until-at)*amount/holds
		}
		amount -= holds
		at = until
	}
	return at
}
