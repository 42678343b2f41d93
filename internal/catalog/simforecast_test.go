package catalog

import (
	"slices"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
)

const (
	// The judge believes the present rate if that fills a disk within fullSoon, and a learned forecast within fullLater.
	fullSoon  = time.Hour
	fullLater = 3 * simDay

	// Learning is slow. So a node learns from two weeks, and keeps a forecast for up to learnEvery slots while the rates stay in its range.
	learnFrom  = 14 * slotsADay
	learnEvery = 12
)

// simForecaster is what one node knows about its future.
type simForecaster struct {
	history []float64 // bytes a second in each slot
	learned *forecast.Forecast
	since   int // the length of history when it learned

	shares  []float64     // the part of each stream that the node had when it set alarm
	updated time.Duration // when that was
	alarm   time.Duration // when the disk is full; 0: not within fullLater
}

// fullAfter returns the finding of the judge for a node that has a share of each load.
func (w *simWorld) fullAfter(n *simNode, shares []float64) (after time.Duration, stream uint64) {
	if w.warns {
		return w.warn(n, shares)
	}
	if !w.forecasts || w.steady {
		return 0, 0
	}
	f, free := &n.forecaster, n.capacity-n.needs
	if w.now/forecast.Slot != f.updated/forecast.Slot || !slices.Equal(f.shares, shares) && w.now/forecast.Step != f.updated/forecast.Step {
		f.shares, f.updated = shares, w.now
		f.learn(w.loads, w.now)
		f.alarm = f.learnedAlarm(w.loads, w.now, free)
	}
	if after, stream := w.presentForecast(n, shares); after != forecast.Never && (after < fullSoon || f.learned == nil || f.learned.Record.Worse()) {
		return after, stream
	}
	if f.alarm == 0 {
		return 0, 0
	}
	return max(f.alarm-w.now, time.Second), 0
}

// learn adds the slots that have ended to the history, and learns from that if the last forecast is old or was wrong.
func (f *simForecaster) learn(loads []*simLoad, now time.Duration) {
	for slot := len(f.history); slot < int(now/forecast.Slot); slot++ {
		rate := 0.0
		for i, l := range loads {
			rate += f.shares[i] * l.rates[slot]
		}
		f.history = append(f.history, rate)
	}
	if age := len(f.history) - f.since; f.learned != nil && age < learnEvery {
		if last := f.history[len(f.history)-1]; age == 0 || f.learned.Low[age-1] <= last && last <= f.learned.High[age-1] {
			return
		}
	}
	f.learned, f.since = forecast.Learn(f.history[max(len(f.history)-learnFrom, 0):]), len(f.history)
}

// learnedAlarm returns when the learned forecast expects the disk to be full.
func (f *simForecaster) learnedAlarm(loads []*simLoad, now time.Duration, free float64) time.Duration {
	if f.learned == nil || f.learned.Record.Worse() {
		return 0
	}
	in := *f.learned
	for h := range in.Mean {
		in.Mean[h] = f.learned.At(h + len(f.history) - f.since)
	}
	weights := make([]float64, len(loads))
	for i, l := range loads {
		weights[i] = f.shares[i] * (l.written(now) - l.written(now-simDay))
	}
	shares := forecast.Divide(&in, weights, make([]*forecast.Forecast, len(loads)))
	space := forecast.Space{Free: max(free, 0)}
	for i, l := range loads {
		log := forecast.Log{In: &in, Share: shares[i], MaxAge: l.keeps}
		rest := f.shares[i] * l.size(now)
		for age := l.keeps; age >= forecast.Slot; age -= forecast.Slot {
			if bytes := f.shares[i] * (l.written(now-age+forecast.Slot) - l.written(now-age)); bytes > 0 {
				log.Held = append(log.Held, forecast.Aged{Age: age, Bytes: bytes})
				rest -= bytes
			}
		}
		log.Held = append(log.Held, forecast.Aged{Bytes: max(rest, 0)})
		space.Logs = append(space.Logs, log)
	}
	if after := space.Full().Alarm; after < fullLater {
		return now + after
	}
	return 0
}
