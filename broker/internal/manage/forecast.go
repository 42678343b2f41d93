package manage

import (
	"math"
	"slices"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/forecast"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// forecastLook is how often the node reads its counters.
	forecastLook = 5 * time.Second

	presentBasis = adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE
	learnedBasis = adminv1.ForecastBasis_FORECAST_BASIS_LEARNED
)

// forecasts measures the rates of this node, and forecasts from them. One goroutine uses it.
type forecasts struct {
	manager *Manager
	meter
	history
	lesson *lesson // nil before the first forecast
	full   bool    // the disk was full at the last forecast
	failed bool    // the rates could not be kept the last time

	watched watchedAt
}

// openForecasts reads the rates that the node has kept. Without them it begins anew: no error here stops a node.
func (mg *Manager) openForecasts(now time.Time) *forecasts {
	f := &forecasts{manager: mg, meter: newMeter(now)}
	if err := f.open(mg.disk.Data.Root, now); err != nil {
		mg.Log.Warn("some of the rates from which the node forecasts are lost", zap.Error(err))
	}
	return f
}

// RunForecasts counts rates and forecasts until the node stops.
func (mg *Manager) RunForecasts() {
	select {
	case <-mg.CatalogOpen:
	case <-mg.Ctx.Done():
		return
	}
	f := mg.openForecasts(time.Now())
	tick := time.NewTicker(forecastLook)
	defer tick.Stop()
	for {
		f.look(time.Now())
		select {
		case <-tick.C:
		case <-mg.Ctx.Done():
			return
		}
	}
}

// look reads the counters. It keeps their rates at each forecast.Step of the clock, and forecasts each minute, and when the
// disk has become full or has room again.
func (f *forecasts) look(now time.Time) {
	mg := f.manager
	step, minuteOver := f.count(mg, now)
	if mg.Clustered && !mg.CaughtUp.Load() {
		return
	}
	if step != nil {
		err := f.keep(step, mg.Catalog.State(), now)
		if err != nil && !f.failed {
			mg.Log.Warn("the rates from which the node forecasts cannot be kept", zap.Error(err))
		}
		f.failed = err != nil
	}
	f.watchTraffic(now)
	if full := mg.freeBytes() < 0; minuteOver || f.lesson == nil || full != f.full {
		f.full = full
		f.update(now)
	}
}

// update makes the forecast that others see.
func (f *forecasts) update(now time.Time) {
	mg := f.manager
	streams := f.streamsHere(now)
	f.learn(streams, now)
	window := f.window()
	present := f.present(window, streams, now)
	out := &adminv1.Forecast{Node: mg.Identity.Node, Time: timestamppb.New(now), Stored: f.pastRates(now)}
	report := f.report(streams, window, now)

	// Warnings rest on the learned forecast alone. The judge has its own rule for the present rate, which a burst does not satisfy.
	var alarm *timestamppb.Timestamp
	learned := f.lesson.all
	if learned != nil {
		divide(report, learned, streams, func(s *streamHere) (float64, *forecast.Forecast) { return f.lesson.rates[s.ID], f.lesson.of[s.ID] })
		out.Disk, out.Stored.Basis = report.Disk(), learnedBasis
		alarm = out.Disk.AlarmTime
	}
	if present != nil {
		other := *report
		divide(&other, present, streams, func(s *streamHere) (float64, *forecast.Forecast) { return forecast.PresentRate(s.recent), nil })
		disk := other.Disk()
		flood := disk.FullTime != nil && disk.FullTime.AsTime().Sub(now) < diagnose.FullSoon
		if learned == nil || !learned.Record.BeatsPresent() || flood {
			report, out.Disk, out.Stored.Basis = &other, disk, presentBasis
		}
		if !window.troubled {
			report.Proven = max(report.Proven, present.Mean[0])
		}
	}
	if out.Disk == nil {
		out.Stored.Reason, out.Stored.AnswerTime = "the node has not measured its rates for five minutes yet", timestamppb.New(f.windowFull())
	} else {
		if out.Disk.Warns, out.Disk.AlarmTime = warns(learned), nil; out.Disk.Warns {
			out.Disk.AlarmTime = alarm
		}
		out.Consumers = report.Consumers()
		describe(out.Stored, report.In, learned, now)
	}
	if mg.Ctx.Err() == nil { // otherwise some forecasts are missing
		mg.reported.Store(report)
		mg.lastForecast.Store(out)
	}
}

// warns reports whether a learned forecast, which may be nil, is good enough for warnings.
func warns(learned *forecast.Forecast) bool { return learned != nil && !learned.Record.Worse() }

// pastRates returns a RateForecast with only what the node has stored.
func (f *forecasts) pastRates(now time.Time) *adminv1.RateForecast {
	out := &adminv1.RateForecast{Highest: f.lesson.highest, Past: f.stored.Recent(storedSeries, now)}
	if len(out.Past) > 0 {
		start := now.Truncate(forecast.Step).Add(-time.Duration(len(out.Past)) * forecast.Step)
		out.PastStartTime, out.PastStep = timestamppb.New(start), durationpb.New(forecast.Step)
	}
	return out
}

// describe adds the forecast in, and the record of its basis. learned may be nil.
func describe(to *adminv1.RateForecast, in, learned *forecast.Forecast, now time.Time) {
	to.StartTime, to.Mean, to.Low, to.High, to.Sure = timestamppb.New(now.Truncate(forecast.Slot)), in.Mean[:], in.Low[:], in.High[:], in.Sure
	if learned == nil {
		return
	}
	r := learned.Record
	if in != learned {
		r.Error = r.Present
	}
	if to.Compared = uint32(r.Forecasts); r.Level > 0 {
		to.Error, to.YesterdayError = r.Error/r.Level, r.Yesterday/r.Level
	}
}

// latestForecast is the forecast for the admin API; nil if there is none yet.
func (mg *Manager) latestForecast() *adminv1.Forecast { return mg.lastForecast.Load() }

// warnings returns the parts of the forecast that the judge and the metrics use. disk may be nil.
func warnings(f *adminv1.Forecast) (disk *adminv1.DiskForecast, consumers []*adminv1.ConsumerForecast) {
	if !f.GetDisk().GetWarns() {
		return nil, nil
	}
	return f.Disk, slices.DeleteFunc(slices.Clone(f.Consumers), func(c *adminv1.ConsumerForecast) bool { return !c.Warns })
}

// measureForecast adds the forecast to the metrics.
func (mg *Manager) measureForecast(s *telemetry.State) {
	f := mg.lastForecast.Load()
	disk, consumers := warnings(f)
	if disk == nil {
		return
	}
	until := func(t *timestamppb.Timestamp) float64 {
		if t == nil {
			return math.Inf(1)
		}
		return max(time.Until(t.AsTime()).Seconds(), 0)
	}
	out := &telemetry.Forecast{DiskFull: until(disk.AlarmTime), Peak: slices.Max(f.Stored.Mean), Error: f.Stored.Error}
	for _, c := range consumers {
		out.Losses = append(out.Losses, telemetry.Loss{Stream: c.Stream, Consumer: c.Consumer, Until: until(c.LosesTime)})
	}
	s.Forecast = out
}
