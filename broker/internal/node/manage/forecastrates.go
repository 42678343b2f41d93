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
	slot  time.Time          // the start of the half hour
	moved map[uint64]float64 // how many replicas the node had of each stream that has moved

	all             *forecast.Forecast            // of the whole node; nil if it knows less than a day
	byStream        map[uint64]*forecast.Forecast // of the streams with the highest rates
	histories       map[uint64][]float64          // of the same streams
	rates           map[uint64]float64            // of each stream: the mean of the latest day
	highest, proven float64                       // the highest rate in a slot, and the highest at which the node kept up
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
			l.moved[s.ID] = s.completeReplicas
		}
	}
	if f.model != nil && f.model.slot.Equal(l.slot) && maps.Equal(f.model.moved, l.moved) {
		return
	}
	learn := func(rates []float64) *forecast.Forecast {
		if f.manager.Ctx.Err() != nil {
			return nil
		}
		began := time.Now()
		defer func() { f.manager.Pause(4 * time.Since(began)) }() // use at most a fifth of one processor
		return forecast.Learn(rates)
	}
	all, histories := f.rescaledRates(forecast.Slot, f.manager.Catalog.State(), streams, now)
	for id, rates := range histories {
		l.rates[id], _ = meanOfKnown(rates[max(0, len(rates)-forecast.Horizon):])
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

// simulate returns the outcome for a copy of r, if the node writes as the forecast in says. rate returns the write rate
// of a stream, and its own forecast or nil. From these, each stream gets its share of the node's writes.
func simulate(
	r *outlook.Report, in *forecast.Forecast, streams []*localStream, rate func(*localStream) (float64, *forecast.Forecast),
) outcome {
	r = new(*r)
	setShares(r, in, streams, rate)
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
		rate := pace.Rate() * s.completeReplicas
		s.recent = f.withPresentRate(recent[s.ID], rate, now)
		total += rate
	}
	return f.withPresentRate(all, total, now)
}

// hasRate reports whether the meter has counted long enough for a present rate.
func (m *meter) hasRate() bool { return m.counted >= minCountTime-sampleInterval/2 }

// present returns the outcome if the present rates continue. There are two candidates: the mean of up to half an hour
// predicts the next day better, and the latest rate alone predicts the next minutes better. present takes the mean,
// unless either of them fills the disk soon.
func (f *forecaster) present(r *outlook.Report, recent []float64, streams []*localStream) outcome {
	simulateWith := func(part func([]float64) []float64) outcome {
		return simulate(r, forecast.Present(part(recent)), streams, func(s *localStream) (float64, *forecast.Forecast) {
			return forecast.PresentRate(part(s.recent)), nil
		})
	}
	mean := simulateWith(func(rates []float64) []float64 { return rates })
	writtenSoon := recent[len(recent)-1] * diagnose.FullSoon.Seconds()
	if !mean.fullWithin(diagnose.FullSoon) && writtenSoon < r.Free { // no need to simulate the latest rate
		return mean
	}
	// forecast.Present averages only the rates after the last gap (NaN), so insert one before the latest rate. The
	// earlier rates still count for the range of the forecast.
	latest := simulateWith(func(rates []float64) []float64 {
		return slices.Insert(slices.Clone(rates), len(rates)-1, math.NaN())
	})
	if !latest.fullWithin(diagnose.FullSoon) && !mean.fullWithin(diagnose.FullSoon) {
		return mean
	}
	// If other files grow too, the logs get only their share of the free space.
	if othersRate := f.otherUse.Typical(); othersRate > 0 && r.Free > 0 && latest.fullWithin(diagnose.FullSoon) {
		logsRate := r.Free / latest.disk.FullTime.AsTime().Sub(r.Time).Seconds()
		latest.Free *= logsRate / (logsRate + othersRate)
		latest.disk = latest.Disk()
	}
	return latest
}

// prefersPresent reports whether the node answers with the present rate although it has a learned forecast.
func prefersPresent(present, learned outcome) bool {
	switch {
	case !learned.In.Record.BeatsPresent(): // the present rate has predicted at least as well so far
		return true
	case present.fullWithin(diagnose.FullSoon):
		return true
	case !warns(learned.In) && present.fullWithin(presentWarnHorizon): // only the present rate can give this warning
		return true
	}
	// The learned forecast would raise an alarm, but the traffic that it expects is missing.
	return learned.fullWithin(diagnose.FullSoon) && present.In.Mean[0] < learned.In.Low[0]
}

// withPresentRate returns the rates of the last day, followed by the present rate. It leaves out the last step if that
// has just ended, or if the node has seen only a part of it because it has just started.
func (f *forecaster) withPresentRate(recent []float64, presentRate float64, now time.Time) []float64 {
	stepEnd := now.Truncate(forecast.Step)
	justEnded := now.Sub(stepEnd) < forecast.Step/2
	partlySeen := stepEnd.Sub(f.began) < forecast.Step
	if justEnded || partlySeen {
		recent = recent[:max(len(recent)-1, 0)]
	}
	return append(slices.Clip(recent), presentRate)
}
