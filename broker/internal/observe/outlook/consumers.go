package outlook

import (
	"math"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// This file decides when a consumer catches up and when it loses records.

const (
	// presentHorizon is the time for which the current rate predicts better than a learned forecast.
	presentHorizon = time.Hour
	// warnsAfter is the lag from which an expected loss is a warning. Any consumer that restarts is too slow for a moment.
	warnsAfter = 30 * time.Minute

	// scaleTolerance allows for the error of Arrivals.Scale.
	scaleTolerance = 1.25

	// A course is how the traffic develops: slower than expected, as expected, or faster. The values are quantiles of the
	// traffic's forecast.
	slowCourse     = .1
	expectedCourse = .5
	fastCourse     = .9
)

// Lags is the measurements of the consumers that one node forecasts. Published Lags never change.
type Lags struct {
	Time      time.Time
	Streams   map[string]*Arrivals // all that the consumers read, by name
	Consumers []Lag
}

// Arrivals is how many records a second a stream gets.
type Arrivals struct {
	Rate    float64            // now
	Recent  []float32          `json:",omitempty"` // the known rates of the last day, one for each five minutes
	Learned *forecast.Forecast `json:",omitempty"` // of the bytes that one node writes for the stream
	Scale   float64            `json:",omitempty"` // converts Learned to records of the whole stream
	Warns   bool               `json:",omitempty"` // Learned is good enough for warnings
	Past    []float64          `json:",omitempty"` // the last half hours, in any unit
}

// Lag is a consumer that is behind, in all its streams and partitions.
type Lag struct {
	Consumer string
	Streams  []LagIn  // the streams for which this node gives the forecast
	Members  []Member // those that are behind
}

// LagIn is the sum of a consumer's partitions in one stream.
type LagIn struct {
	Stream string
	Left   uint64        // records that match its filters
	AtMost bool          // Left is an upper limit
	Speed  float64       // records a second
	Oldest time.Duration // the age of the oldest record that is left
}

// Member is the partitions that share the speed of one member of a consumer group, or that of all workers of a queue.
type Member []Backlog

// Backlog is a consumer in one partition. Its amounts include the records that the filters leave out.
type Backlog struct {
	Stream      string
	Share       float64       // the partition's fraction of the records that arrive in the stream
	Left        float64       // unprocessed records
	Speed       float64       // records processed a second
	Oldest      time.Duration `json:",omitempty"` // the time since the oldest record that is left was due
	Delay       time.Duration `json:",omitempty"` // of that record; retention counts it too
	Done        float64       `json:",omitempty"` // records after it that are not in Left; retention counts them too
	RecordBytes float64
	Limits      Limits // only those that delete unprocessed records

	late bool // the consumer is far behind here; set only while it is measured
}

// Forecasts returns one forecast for each consumer and stream.
func (l *Lags) Forecasts() (all []*adminv1.ConsumerForecast) {
	for _, c := range l.consumers(emptyScenario()) {
		all = append(all, c.ConsumerForecast)
	}
	return all
}

// consumer is the forecast of a consumer in a stream, and what was simulated for it.
type consumer struct {
	*adminv1.ConsumerForecast
	simulated *simulation
}

// consumers forecasts under some assumptions. l may be nil.
func (l *Lags) consumers(a *scenario) (all []consumer) {
	if l == nil {
		return nil
	}
	present := make(map[string]*forecast.Forecast)
	for name, s := range l.Streams {
		present[name] = s.present()
	}
	for _, lag := range l.Consumers {
		simulate := func(learned func(*Arrivals) bool) func() *simulation {
			return sync.OnceValue(func() *simulation { return l.simulation(&lag, a, present, learned) })
		}
		by := bases{
			present: simulate(func(*Arrivals) bool { return false }),
			trusted: simulate((*Arrivals).trusted),
			usual:   simulate(func(s *Arrivals) bool { return s.Learned != nil }),
		}
		for _, in := range lag.Streams {
			all = append(all, l.forecast(lag.Consumer, in, by))
		}
	}
	return all
}

// bases has the simulations of a consumer that a forecast can be based on. Each runs only when it is first needed.
type bases struct {
	present func() *simulation // with the current rates
	trusted func() *simulation // with the learned forecasts that are trusted
	usual   func() *simulation // with all learned forecasts
}

// forecast chooses the basis for a consumer in one stream.
func (l *Lags) forecast(name string, in LagIn, by bases) consumer {
	arrivals := l.Streams[in.Stream]
	sim := by.present()
	basis := adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE
	// Use the learned forecast only if nothing is decided within presentHorizon at the current rate.
	if o := sim.outcome(in.Stream, expectedCourse); min(o.CaughtUp, o.Loses) > presentHorizon && arrivals.trusted() {
		sim = by.trusted()
		basis = adminv1.ForecastBasis_FORECAST_BASIS_LEARNED
	}
	expected := sim.outcome(in.Stream, expectedCourse)
	warns := arrivals.Warns
	if warns && expected.Loses != forecast.Never { // a burst alone is no reason for a warning
		warns = in.Oldest >= warnsAfter && by.usual().outcome(in.Stream, expectedCourse).Loses != forecast.Never
	}
	early := sim.outcome(in.Stream, fastCourse).Loses
	late := sim.outcome(in.Stream, slowCourse).Loses
	f := &adminv1.ConsumerForecast{
		Stream:       in.Stream,
		Consumer:     name,
		LeftRecords:  in.Left,
		LeftAtMost:   in.AtMost,
		Speed:        in.Speed,
		CaughtUpTime: timestampAfter(l.Time, expected.CaughtUp),
		LosesTime:    timestampAfter(l.Time, expected.Loses),
		EarlyTime:    timestampAfter(l.Time, min(early, expected.Loses)),
		LateTime:     timestampAfter(l.Time, max(late, expected.Loses)),
		Basis:        basis,
		Warns:        warns,
	}
	return consumer{ConsumerForecast: f, simulated: sim}
}

// present returns the forecast that the current rate continues.
func (s *Arrivals) present() *forecast.Forecast {
	var rates []float64
	for _, v := range s.Recent {
		rates = append(rates, float64(v))
	}
	return forecast.Present(append(rates, math.NaN(), s.Rate)) // with the gap, the recent rates count only for the range
}

// trusted reports whether the learned forecast has been the better one, and the current rate is within its range or below.
func (s *Arrivals) trusted() bool {
	return s.Learned != nil && s.Learned.Record.BeatsPresent() && s.Rate <= s.Learned.High[0]*s.Scale*scaleTolerance
}

// simulation is the members of a consumer on one basis.
type simulation struct {
	workers  []worker
	outcomes map[float64]map[string]forecast.Outcome // by course and stream, as far as they were needed
}

// worker is a member in a simulation.
type worker struct {
	readers []forecast.Reader
	streams []string // of each reader
}

func (l *Lags) simulation(lag *Lag, a *scenario, present map[string]*forecast.Forecast,
	learned func(*Arrivals) bool) *simulation {
	sim := &simulation{outcomes: make(map[float64]map[string]forecast.Outcome)}
	for _, m := range lag.Members {
		var w worker
		for _, b := range m {
			s := l.Streams[b.Stream]
			in := present[b.Stream]
			scale := 1.0
			if learned(s) {
				in = s.Learned
				scale = s.Scale
			}
			w.readers = append(w.readers, b.reader(in, scale, s.Past, a))
			w.streams = append(w.streams, b.Stream)
		}
		sim.workers = append(sim.workers, w)
	}
	return sim
}

// outcome returns when the last member that reads a stream has caught up, and when the first partition of it loses records.
func (sim *simulation) outcome(stream string, course float64) forecast.Outcome {
	if sim.outcomes[course] == nil {
		sim.outcomes[course] = outcomes(course, sim.workers...)
	}
	return sim.outcomes[course][stream]
}

func outcomes(course float64, workers ...worker) map[string]forecast.Outcome {
	all := make(map[string]forecast.Outcome)
	for _, w := range workers {
		caughtUp, loses := forecast.Simulate(w.readers, course)
		for i, stream := range w.streams {
			o := forecast.Outcome{CaughtUp: caughtUp, Loses: loses[i]}
			if other, known := all[stream]; known {
				o.CaughtUp = max(o.CaughtUp, other.CaughtUp)
				o.Loses = min(o.Loses, other.Loses)
			}
			all[stream] = o
		}
	}
	return all
}

// reader returns what to simulate for a partition. scale converts in to records.
func (b *Backlog) reader(in *forecast.Forecast, scale float64, past []float64, a *scenario) forecast.Reader {
	scale = max(scale*b.Share*a.traffic, 1e-12) // 0 would mean 1
	r := forecast.Reader{
		Left:      b.Left,
		Speed:     b.Speed,
		OldestAge: b.Oldest,
		In:        in,
		Scale:     scale,
		Past:      spread(b.Left/scale, b.Oldest, past),
	}
	limits := a.limits(b.Stream, b.Limits)
	if limits.MaxAge > 0 {
		r.MaxAge = max(limits.MaxAge-b.Delay, time.Millisecond)
	}
	if limits.MaxBytes > 0 && b.RecordBytes > 0 {
		r.MaxLeft = max(limits.MaxBytes/b.RecordBytes-b.Done, 1)
	}
	return r
}

// spread estimates when the records of a backlog arrived. It distributes their amount over the half hours of the last
// duration since, and returns the rate in each, oldest first. The rates have the shape of past, or are even if past is
// too short.
func spread(amount float64, since time.Duration, past []float64) []float64 {
	slots := float64(since) / float64(forecast.Slot)
	n := int(min(since, forecast.Keep)/forecast.Slot) + 1
	sum := func(rates []float64) float64 {
		total := rates[0] * (slots - float64(n-1)) // the first slot counts only in part
		for _, v := range rates[1:] {
			total += v
		}
		return total * forecast.Slot.Seconds()
	}
	rates := slices.Repeat([]float64{1}, n)
	if n <= len(past) && sum(past[len(past)-n:]) > 0 {
		copy(rates, past[len(past)-n:])
	}
	factor := amount / max(sum(rates), 1e-9)
	for i := range rates {
		rates[i] *= factor
	}
	return rates
}

// neededSpeed returns the lowest speed at which the consumer is expected to lose no records, to about 1%, if only the
// members that lose some get faster. It is 0 if there is none.
func (c *consumer) neededSpeed() float64 {
	needed := c.Speed
	for _, w := range c.simulated.workers {
		if !slices.Contains(w.streams, c.Stream) {
			continue
		}
		more, enough := w.missingSpeed(c.Stream)
		if !enough {
			return 0
		}
		needed += more
	}
	return needed
}

// missingSpeed returns how much faster a member has to be for a stream. The partitions share the added speed by their lag.
func (w worker) missingSpeed(stream string) (more float64, enough bool) {
	// The search is over speeds that grow by 1% a step, up to a billion records a second.
	const steps = 2800
	added := func(i int) float64 { return (math.Pow(1.01, float64(i)) - 1) / 1000 }
	lag := 1e-9
	for i, r := range w.readers {
		if w.streams[i] == stream && r.MaxAge > 0 && r.OldestAge >= r.MaxAge {
			// The oldest record is already past the maximum age, so no speed saves it.
			return 0, false
		}
		lag += r.Left
	}
	i := sort.Search(steps, func(i int) bool {
		faster := worker{readers: slices.Clone(w.readers), streams: w.streams}
		for j, r := range w.readers {
			faster.readers[j].Speed += added(i) * r.Left / lag
		}
		return outcomes(expectedCourse, faster)[stream].Loses == forecast.Never
	})
	return added(i), i < steps
}
