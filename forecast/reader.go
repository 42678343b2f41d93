package forecast

import "time"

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

// Outcome simulates the reader. If more comes than expected, with the probability 1-q, it takes longer. 0.5 is the expected course.
func (r *Reader) Outcome(q float64) Outcome {
	out := Outcome{Never, Never}
	scale := r.Scale
	if scale == 0 {
		scale = 1
	}
	step, over := Slot.Seconds(), 0.0
	rates := append([]float64(nil), r.Past...) // of all half hours that a record may have come in
	now := len(rates)
	oldest := float64(now) - r.OldestAge.Seconds()/step // when the first record came that is left, as an index into rates
	for k, left := 0, r.Left; k < Ahead; k++ {
		rate := r.In.At(k)
		if q != .5 {
			o := r.In.Over(k, q)
			rate, over = max(0, rate+o-over), o
		}
		rates = append(rates, rate)
		before := left
		left += (rate*scale - r.Speed) * step
		if left <= 0 {
			out.CaughtUp = time.Duration((float64(k) + before/(before-left)) * float64(Slot))
			return out
		}
		oldest = passed(rates, oldest, r.Speed*step, scale*step)
		age := time.Duration((float64(now+k+1) - oldest) * float64(Slot))
		if r.MaxLeft > 0 && left >= r.MaxLeft || r.MaxAge > 0 && age >= r.MaxAge {
			out.Loses = time.Duration(k+1) * Slot
			return out
		}
	}
	return out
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
