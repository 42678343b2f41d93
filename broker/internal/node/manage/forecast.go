package manage

import (
	"math"
	"slices"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/telemetry"
	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	// sampleInterval is how often the node reads its counters.
	sampleInterval = 5 * time.Second
	// A forecast takes longer with more replicas. So between two forecasts, the node waits replicaPause for each of its
	// replicas, but at most maxForecastPause.
	replicaPause     = 5 * time.Millisecond
	maxForecastPause = 15 * time.Second
	// rateDrift is the fraction by which the traffic must change to cause a new forecast before the minute is over.
	rateDrift = .1
	// presentWarnHorizon is how far into the future the present rate is projected for warnings.
	presentWarnHorizon = 24 * time.Hour

	presentBasis = adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE
	learnedBasis = adminv1.ForecastBasis_FORECAST_BASIS_LEARNED
)

// forecaster predicts when this node's disk is full. It has two methods: a forecast that it learns from the history of
// its write rates, and a projection of the present rate. Only one goroutine uses it.
//
// Its meter measures the rates (forecastmeter.go), and its history stores them (forecasthistory.go), as means over a
// step of five minutes and over a slot of half an hour. forecastrates.go learns from them, and forecastreport.go
// describes the logs that they fill.
type forecaster struct {
	manager *Manager
	meter
	history
	model       *learnedModel // nil before the first forecast
	inputs      forecastInputs
	watched     watchedAt // see watchTraffic
	storeFailed bool      // the last attempt to store the rates has failed
}

// forecastInputs records what the last forecast was based on, so that the forecaster notices when it is outdated.
type forecastInputs struct {
	time      time.Time
	catalog   *catalog.State
	rates     map[uint64]float64 // the present rates, by the ID of the stream
	diskFull  bool               // the disk was full
	hasRate   bool               // the meter had counted long enough for a present rate
	fillsDisk bool               // the present rate fills the disk within presentWarnHorizon
}

// openForecasts loads the rates that the node has stored. If that fails, it starts without them: no error here stops a
// node.
func (mg *Manager) openForecasts(now time.Time) *forecaster {
	f := &forecaster{manager: mg, meter: newMeter(now)}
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
	tick := time.NewTicker(sampleInterval)
	defer tick.Stop()
	for {
		// Never replace a forecast that was made for a later time.
		if r := mg.lastReport.Load(); r == nil || !r.Time.After(time.Now()) {
			f.sample(time.Now())
		}
		select {
		case <-tick.C:
		case <-mg.Ctx.Done():
			return
		}
	}
}

// sample reads the counters, and stores their rates at each forecast.Step of the clock. It makes a new forecast once a
// minute, and whenever the last one is outdated.
func (f *forecaster) sample(now time.Time) {
	mg := f.manager
	step, minuteOver := f.count(mg, now)
	if mg.Clustered && !mg.CaughtUp.Load() {
		return
	}
	if step != nil {
		err := f.store(step, mg.Catalog.State(), now)
		if err != nil && !f.storeFailed {
			mg.Log.Warn("the rates from which the node forecasts cannot be kept", zap.Error(err))
		}
		f.storeFailed = err != nil
	}
	f.watchTraffic(now)
	if minuteOver || f.model == nil || f.outdated(now) {
		f.update(now)
	}
}

// outdated reports whether the inputs of the last forecast have changed, or whether a warning may depend on it.
func (f *forecaster) outdated(now time.Time) bool {
	diskFull := f.manager.freeBytes() < 0
	if f.inputs.diskFull != diskFull || f.inputs.hasRate != f.hasRate() {
		return true
	}
	replicas := len(f.written)
	pause := min(time.Duration(replicas)*replicaPause, maxForecastPause)
	if now.Sub(f.inputs.time) < pause {
		return false
	}
	var all, changed float64
	for id, p := range f.paces {
		all += f.inputs.rates[id]
		changed += math.Abs(p.Rate() - f.inputs.rates[id])
	}
	mayWarn := f.inputs.diskFull || f.inputs.fillsDisk
	trafficChanged := changed > rateDrift*all
	return mayWarn || trafficChanged || f.inputs.catalog != f.manager.Catalog.State()
}

// update makes a new forecast of the disk. The admin API, the console, the metrics and the findings all use this one.
func (f *forecaster) update(now time.Time) {
	mg := f.manager
	f.inputs = forecastInputs{time: now, catalog: mg.Catalog.State(), rates: make(map[uint64]float64), hasRate: f.hasRate()}
	for id, p := range f.paces {
		f.inputs.rates[id] = p.Rate()
	}
	streams := f.localStreams(now)
	f.learn(streams, now)
	window := f.window()
	recent := f.recentRates(streams, now)
	out := &adminv1.Forecast{Node: mg.Identity.Node, Time: timestamppb.New(now), Stored: f.pastRates(now)}
	report := f.report(streams, now)
	f.inputs.diskFull = report.Free < 0
	// Proven is the highest rate at which the node has kept up. The last five minutes count too, or before the node has
	// run for so long, the present rate.
	if window != nil && !window.troubled {
		report.Proven = max(report.Proven, window.rate())
	} else if window == nil && recent != nil && !mg.troubled() {
		report.Proven = max(report.Proven, recent[len(recent)-1])
	}

	// Choose between the learned forecast and the present rate.
	chosen := outcome{Report: report}
	learned := f.model.all
	if learned != nil {
		learnedRate := func(s *localStream) (float64, *forecast.Forecast) {
			return f.model.rates[s.ID], f.model.byStream[s.ID]
		}
		chosen = simulate(report, learned, streams, learnedRate)
		out.Stored.Basis = learnedBasis
	}
	alarm := chosen.disk.GetAlarmTime() // long-range warnings rest on the learned forecast alone
	if recent != nil {
		present := f.present(report, recent, streams)
		if learned == nil || prefersPresent(present, chosen) {
			chosen = present
			out.Stored.Basis = presentBasis
			f.inputs.fillsDisk = present.fullWithin(presentWarnHorizon)
		}
	}
	out.Disk = chosen.disk
	if out.Disk == nil {
		out.Stored.Reason = "the node has not measured its rates yet"
		out.Stored.AnswerTime = timestamppb.New(now.Add(minCountTime - f.counted))
	} else {
		out.Disk.Warns = warns(learned)
		out.Disk.AlarmTime = nil
		if out.Disk.Warns {
			out.Disk.AlarmTime = alarm
		}
		describe(out.Stored, chosen.In, learned, now)
	}
	chosen.Warning = f.warning(chosen, streams)
	if mg.Ctx.Err() == nil { // otherwise some forecasts are missing
		mg.lastReport.Store(chosen.Report)
		mg.lastForecast.Store(out)
	}
}

// warning returns the part of an outcome that the findings use. A burst stays in the present rate for minutes, but
// causes a warning only while it lasts.
func (f *forecaster) warning(o outcome, streams []*localStream) (w outlook.Warning) {
	if f.inputs.diskFull || o.disk.GetFullTime() != nil || o.disk.GetAlarmTime() != nil {
		w.Limits = o.SizeLimits(o.disk.GetStream())
	}
	if !f.inputs.fillsDisk || f.inputs.diskFull {
		return w
	}
	// Simulate again without the streams whose burst has ended.
	lasting := outcome{Report: new(*o.Report)}
	within := presentWarnHorizon
	lasting.Streams = slices.Clone(o.Streams)
	for i, s := range streams {
		if pace := f.paces[s.ID]; !pace.Continues() {
			lasting.Streams[i].Share = forecast.Share{}
		}
	}
	if o.disk.Warns { // the learned forecast covers the longer range
		within = diagnose.FullSoon
	}
	lasting.disk = lasting.Disk()
	if lasting.fullWithin(within) {
		w.Filling = o.disk
	}
	return w
}

// warns reports whether a learned forecast, which may be nil, is good enough for warnings.
func warns(learned *forecast.Forecast) bool { return learned != nil && !learned.Record.Worse() }

// pastRates returns a RateForecast with only what the node has stored.
func (f *forecaster) pastRates(now time.Time) *adminv1.RateForecast {
	out := &adminv1.RateForecast{Highest: f.model.highest, Past: f.stored.Recent(storedSeries, now)}
	if len(out.Past) > 0 {
		start := now.Truncate(forecast.Step).Add(-time.Duration(len(out.Past)) * forecast.Step)
		out.PastStartTime = timestamppb.New(start)
		out.PastStep = durationpb.New(forecast.Step)
	}
	return out
}

// describe copies the chosen forecast to a message, and adds how accurate its method has been in the past. learned may
// be nil.
func describe(to *adminv1.RateForecast, chosen, learned *forecast.Forecast, now time.Time) {
	to.StartTime = timestamppb.New(now.Truncate(forecast.Slot))
	to.Mean = chosen.Mean[:]
	to.Low = chosen.Low[:]
	to.High = chosen.High[:]
	to.Sure = chosen.Sure
	if learned == nil {
		return
	}
	accuracy := learned.Record
	if chosen != learned { // the present rate was chosen, so report the error of that method
		accuracy.Error = accuracy.Present
	}
	to.Compared = uint32(accuracy.Forecasts)
	if accuracy.Level > 0 { // the errors are relative to the level of the traffic
		to.Error = accuracy.Error / accuracy.Level
		to.YesterdayError = accuracy.Yesterday / accuracy.Level
	}
}

// Forecast is the forecast for the admin API; nil if there is none yet.
func (mg *Manager) Forecast() *adminv1.Forecast {
	f := mg.lastForecast.Load()
	lags := mg.lags.latest.Load()
	if f == nil || lags == nil {
		return f
	}
	return &adminv1.Forecast{Node: f.Node, Time: f.Time, Stored: f.Stored, Disk: f.Disk, Consumers: lags.forecasts}
}

// warnings returns the parts of the forecast that NodeActivity and the metrics have. disk may be nil.
func warnings(f *adminv1.Forecast) (disk *adminv1.DiskForecast, consumers []*adminv1.ConsumerForecast) {
	if !f.GetDisk().GetWarns() {
		return nil, nil
	}
	return f.Disk, slices.DeleteFunc(slices.Clone(f.Consumers), func(c *adminv1.ConsumerForecast) bool { return !c.Warns })
}

// measureForecast adds the forecast to the metrics.
func (mg *Manager) measureForecast(s *telemetry.State) {
	f := mg.Forecast()
	until := func(t *timestamppb.Timestamp) float64 {
		if t == nil {
			return math.Inf(1)
		}
		return max(time.Until(t.AsTime()).Seconds(), 0)
	}
	if f.GetDisk() == nil {
		return
	}
	disk, consumers := warnings(f)
	out := &telemetry.Forecast{
		DiskLeft:  until(f.Disk.FullTime),
		Unlearned: disk == nil,
		DiskFull:  until(disk.GetAlarmTime()),
		Peak:      slices.Max(f.Stored.Mean),
		Error:     f.Stored.Error,
	}
	for _, c := range consumers[:min(len(consumers), max(mg.Config().MetricStreams, 0))] {
		out.Losses = append(out.Losses, telemetry.Loss{Stream: c.Stream, Consumer: c.Consumer, Until: until(c.LosesTime)})
	}
	s.Forecast = out
}
