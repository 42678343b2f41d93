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

// forecastStreams is how many streams have a learned forecast of their own. The others have their share in that of the
// node.
const forecastStreams = 64

// learnedModel is what the node has learned from its history. It is valid until the half hour ends, or until a replica
// moves.
type learnedModel struct {
	slot  time.Time
	moved map[uint64]float64 // how many replicas the node had of each stream that has moved

	all             *forecast.Forecast            // byStream the node; nil if it knows less than a day
	byStream        map[uint64]*forecast.Forecast // of the streams with the highest rates
	histories       map[uint64][]float64          // of the same streams
	rates           map[uint64]float64            // of each stream: the mean of the latest day
	highest, proven float64                       // see history.highest
}

// learn builds a new model, unless the last one is still valid.
func (f *forecaster) learn(streams []*localStream, now time.Time) {
	l := &learnedModel{
		slot:      now.Truncate(forecast.Slot),
		moved:     make(map[uint64]float64),
		byStream:  make(map[uint64]*forecast.Forecast),
		histories: make(map[uint64][]float64),
		rates:     make(map[uint64]float64),
	}
	for _, s := range streams {
		if s.moved {
			l.moved[s.ID] = s.arrived
		}
	}
	if f.model != nil && f.model.slot.Equal(l.slot) && maps.Equal(f.model.moved, l.moved) {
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
	all, histories := f.rescaledRates(forecast.Slot, f.manager.Catalog.State(), streams, now)
	for id, y := range histories {
		l.rates[id], _ = meanOfKnown(y[max(0, len(y)-forecast.Horizon):])
	}
	byRate := slices.SortedFunc(maps.Keys(l.rates), func(a, b uint64) int {
		return cmp.Or(cmp.Compare(l.rates[b], l.rates[a]), cmp.Compare(a, b))
	})
	for _, id := range byRate[:min(len(byRate), forecastStreams)] {
		if l.rates[id] > 0 {
			l.byStream[id] = learn(histories[id])
			l.histories[id] = histories[id]
		}
	}
	l.all = learn(all)
	l.highest, l.proven = f.highest(forecast.Slot, now)
	f.model = l
}

// outcome is a report, with the forecast for the disk that follows from it.
type outcome struct {
	*outlook.Report
	disk *adminv1.DiskForecast
}

// simulate returns the outcome for a copy of r, if the node writes as the forecast in says. rate is as for divide.
func simulate(
	r *outlook.Report, in *forecast.Forecast, streams []*localStream, rate func(*localStream) (float64, *forecast.Forecast),
) outcome {
	r = new(*r)
	divide(r, in, streams, rate)
	return outcome{Report: r, disk: r.Disk()}
}

// fullWithin reports whether the disk is expected to be full within d.
func (o outcome) fullWithin(d time.Duration) bool {
	return o.disk.GetFullTime() != nil && o.disk.FullTime.AsTime().Sub(o.Time) < d
}

// recentRates returns the rates of the node for forecast.Present, and sets those of the streams. It returns nil until
// the node has a present rate.
func (f *forecaster) recentRates(streams []*localStream, now time.Time) []float64 {
	if !f.hasRate() {
		return nil
	}
	all, recent := f.rescaledRates(forecast.Step, f.manager.Catalog.State(), streams, now)
	total := 0.0
	for _, s := range streams {
		pace := f.paces[s.ID]
		rate := pace.Rate() * s.arrived
		s.recent = f.endWith(recent[s.ID], rate, now)
		total += rate
	}
	return f.endWith(all, total, now)
}

// hasRate reports whether the meter has counted long enough for a present rate.
func (m *meter) hasRate() bool { return m.counted >= minCountTime-sampleInterval/2 }

// present returns the outcome of the present rates. The mean of up to half an hour predicts the next day better, and the
// latest rates alone predict the next minutes better.
func (f *forecaster) present(r *outlook.Report, recent []float64, streams []*localStream) outcome {
	simulateWith := func(part func([]float64) []float64) outcome {
		return simulate(r, forecast.Present(part(recent)), streams, func(s *localStream) (float64, *forecast.Forecast) {
			return forecast.PresentRate(part(s.recent)), nil
		})
	}
	mean := simulateWith(func(rates []float64) []float64 { return rates })
	if !mean.fullWithin(diagnose.FullSoon) && recent[len(recent)-1]*diagnose.FullSoon.Seconds() < r.Free {
		return mean
	}
	// A gap ends the mean. The rates before it still count for the range.
	latest := simulateWith(func(rates []float64) []float64 {
		return slices.Insert(slices.Clone(rates), len(rates)-1, math.NaN())
	})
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
		!warns(learned.In) && present.fullWithin(presentWarnHorizon) ||
		learned.fullWithin(diagnose.FullSoon) && present.In.Mean[0] < learned.In.Low[0] // the expected traffic is missing
}

// endWith returns the rates of the last day, followed by the present rate, window. It leaves out the last step if that
// has just ended, or if the node has seen only a part of it because it has just started.
func (f *forecaster) endWith(recent []float64, window float64, now time.Time) []float64 {
	if end := now.Truncate(forecast.Step); now.Sub(end) < forecast.Step/2 || end.Sub(f.began) < forecast.Step {
		recent = recent[:max(len(recent)-1, 0)]
	}
	return append(slices.Clip(recent), window)
}
