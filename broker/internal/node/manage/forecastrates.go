package manage

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// forecastStreams is how many streams have a learned forecast of their own. The others have their share in that of the node.
const forecastStreams = 64

// lesson is what the node has learned from its history. It holds until the half hour ends, or until a replica moves.
type lesson struct {
	slot  time.Time
	moved map[uint64]float64 // how many replicas the node had of each stream that has moved

	all             *forecast.Forecast            // of the node; nil if it knows less than a day
	of              map[uint64]*forecast.Forecast // of the streams with the highest rates
	histories       map[uint64][]float64          // of the same streams
	rates           map[uint64]float64            // of each stream: the mean of the latest day
	highest, proven float64                       // see history.highest
}

// learn makes a new lesson if the last one does not hold.
func (f *forecasts) learn(streams []*streamHere, now time.Time) {
	l := &lesson{slot: now.Truncate(forecast.Slot), moved: make(map[uint64]float64), of: make(map[uint64]*forecast.Forecast),
		histories: make(map[uint64][]float64), rates: make(map[uint64]float64)}
	for _, s := range streams {
		if s.moved {
			l.moved[s.ID] = s.arrived
		}
	}
	if f.lesson != nil && f.lesson.slot.Equal(l.slot) && maps.Equal(f.lesson.moved, l.moved) {
		return
	}
	learn := func(y []float64) *forecast.Forecast {
		if f.manager.Ctx.Err() != nil {
			return nil
		}
		began := time.Now()
		defer func() { f.manager.Pause(4 * time.Since(began)) }() // leaves the processor to clients
		return forecast.Learn(y)
	}
	all, histories := f.asNow(forecast.Slot, f.manager.Catalog.State(), streams, now)
	for id, y := range histories {
		l.rates[id], _ = meanOfKnown(y[max(0, len(y)-forecast.Horizon):])
	}
	byRate := slices.SortedFunc(maps.Keys(l.rates), func(a, b uint64) int { return cmp.Or(cmp.Compare(l.rates[b], l.rates[a]), cmp.Compare(a, b)) })
	for _, id := range byRate[:min(len(byRate), forecastStreams)] {
		if l.rates[id] > 0 {
			l.of[id] = learn(histories[id])
			l.histories[id] = histories[id]
		}
	}
	l.all = learn(all)
	l.highest, l.proven = f.highest(forecast.Slot, now)
	f.lesson = l
}

// outcome is a report, and when the disk is full by it.
type outcome struct {
	*outlook.Report
	disk *adminv1.DiskForecast
}

// simulate returns the outcome of a copy of r. in and rate are as for divide.
func simulate(r *outlook.Report, in *forecast.Forecast, streams []*streamHere, rate func(*streamHere) (float64, *forecast.Forecast)) outcome {
	r = new(*r)
	divide(r, in, streams, rate)
	return outcome{r, r.Disk()}
}

func (o outcome) fullWithin(d time.Duration) bool {
	return o.disk.GetFullTime() != nil && o.disk.FullTime.AsTime().Sub(o.Time) < d
}

// recentRates returns the rates of the node for forecast.Present, and sets those of the streams. It returns nil until the
// node has a present rate.
func (f *forecasts) recentRates(streams []*streamHere, now time.Time) []float64 {
	if !f.hasRate() {
		return nil
	}
	all, recent := f.asNow(forecast.Step, f.manager.Catalog.State(), streams, now)
	total := 0.0
	for _, s := range streams {
		pace := f.paces[s.ID]
		rate := pace.Rate() * s.arrived
		s.recent = f.endWith(recent[s.ID], rate, now)
		total += rate
	}
	return f.endWith(all, total, now)
}

func (m *meter) hasRate() bool { return m.counted >= firstRate-forecastLook/2 }

// present returns the outcome of the present rates. The mean of up to half an hour predicts the next day better, and the
// latest rates alone predict the next minutes better.
func (f *forecasts) present(r *outlook.Report, recent []float64, streams []*streamHere) outcome {
	by := func(part func([]float64) []float64) outcome {
		return simulate(r, forecast.Present(part(recent)), streams, func(s *streamHere) (float64, *forecast.Forecast) {
			return forecast.PresentRate(part(s.recent)), nil
		})
	}
	mean := by(func(rates []float64) []float64 { return rates })
	if !mean.fullWithin(diagnose.FullSoon) && recent[len(recent)-1]*diagnose.FullSoon.Seconds() < r.Free {
		return mean
	}
	// A gap ends the mean. The rates before it still count for the range.
	latest := by(func(rates []float64) []float64 { return slices.Insert(slices.Clone(rates), len(rates)-1, math.NaN()) })
	if !latest.fullWithin(diagnose.FullSoon) && !mean.fullWithin(diagnose.FullSoon) {
		return mean
	}
	if drain := f.drain.Typical(); drain > 0 && r.Free > 0 && latest.fullWithin(diagnose.FullSoon) {
		own := r.Free / latest.disk.FullTime.AsTime().Sub(r.Time).Seconds()
		latest.Free *= own / (own + drain) // the logs get only their share of the free space
		latest.disk = latest.Disk()
	}
	return latest
}

// prefersPresent reports whether the node answers with the present rate although it has a learned forecast.
func prefersPresent(present, learned outcome) bool {
	return !learned.In.Record.BeatsPresent() || present.fullWithin(diagnose.FullSoon) ||
		!warns(learned.In) && present.fullWithin(presentWarns) ||
		learned.fullWithin(diagnose.FullSoon) && present.In.Mean[0] < learned.In.Low[0] // the expected traffic is missing
}

// endWith returns the rates of the last day, and after them the present one. It leaves out a step that has just ended, or
// that the node has seen only in part because it has just started.
func (f *forecasts) endWith(recent []float64, window float64, now time.Time) []float64 {
	if end := now.Truncate(forecast.Step); now.Sub(end) < forecast.Step/2 || end.Sub(f.began) < forecast.Step {
		recent = recent[:max(len(recent)-1, 0)]
	}
	return append(slices.Clip(recent), window)
}
