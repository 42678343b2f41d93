package manage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/forecast"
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
			l.of[id], l.histories[id] = learn(histories[id]), histories[id]
		}
	}
	l.all = learn(all)
	l.highest, l.proven = f.highest(forecast.Slot, now)
	f.lesson = l
}

// present returns the forecast of the node from the present rate, and sets the rates of the streams. It returns nil if window is.
func (f *forecasts) present(window *tally, streams []*streamHere, now time.Time) *forecast.Forecast {
	if window == nil {
		return nil
	}
	all, recent := f.asNow(forecast.Step, f.manager.Catalog.State(), streams, now)
	total := 0.0
	for _, s := range streams {
		rate := 0.0
		if c, counted := window.streams[s.ID]; counted {
			rate = c.amount / window.seconds * s.arrived / c.replicas()
		}
		s.recent, total = f.endWith(recent[s.ID], rate, now), total+rate
	}
	return forecast.Present(f.endWith(all, total, now))
}

// endWith returns the rates of the last day, and after them that of the window. It leaves out a step that is mostly within the window, or
// that the node has seen only in part because it has just started.
func (f *forecasts) endWith(recent []float64, window float64, now time.Time) []float64 {
	if end := now.Truncate(forecast.Step); now.Sub(end) < forecast.Step/2 || end.Sub(f.began) < forecast.Step {
		recent = recent[:max(len(recent)-1, 0)]
	}
	return append(slices.Clip(recent), window)
}
