package manage

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/storage"
)

const (
	forecastDir = "forecast"

	// forecastSeries is how many streams, and how many consumers, have a history. Each takes up to 12 KB of memory and about as much on disk.
	forecastSeries = 512
	// forecastStreams is how many streams have a forecast of their own. The others have their share in that of the node.
	forecastStreams = 64
	// forecastLook is how often the node looks whether a new five minutes have begun.
	forecastLook = 5 * time.Second
	// shortestSample is how long the node must have counted for a rate.
	shortestSample = time.Minute

	storedSeries = "disk" // the name of the series for all that the node stores
)

// forecasts learns from the rates of this node. One goroutine uses it.
type forecasts struct {
	manager *Manager
	stored  *forecast.Store // bytes a second that each stream stores here
	read    *forecast.Store // records a second that each consumer finishes in the partitions that this node leads

	sampled   time.Time                    // when the rates were counted last
	written   map[*replica.Partition]int64 // Partition.Written at that time
	finished  map[finisher]uint64
	learned   int64 // the half hour in which the forecasts below were made
	of        map[string]*forecast.Forecast
	histories map[string][]float64
}

// finisher is a consumer in a partition.
type finisher struct {
	part *replica.Partition
	id   uint64
}

func streamSeries(id uint64) string { return "stream/" + strconv.FormatUint(id, 10) }

func consumerSeries(stream uint64, name string) string {
	return fmt.Sprintf("%d/%s", stream, name)
}

// openForecasts reads the rates that the node has kept. Without them it begins anew: no error here stops a node.
func (mg *Manager) openForecasts(now time.Time) *forecasts {
	f := &forecasts{manager: mg, finished: make(map[finisher]uint64), sampled: now}
	for name, s := range map[string]**forecast.Store{"streams": &f.stored, "consumers": &f.read} {
		var err error
		if *s, err = forecast.Open(mg.disk.Data.Root, forecastDir+"/"+name, forecastSeries, now); err != nil {
			mg.Log.Warn("some of the rates from which the node forecasts are lost", zap.Error(err))
		}
	}
	return f
}

// Foretell counts rates and forecasts until the node stops.
func (mg *Manager) Foretell() {
	select {
	case <-mg.CatalogOpen:
	case <-mg.Ctx.Done():
		return
	}
	f := mg.openForecasts(time.Now())
	tick := time.NewTicker(forecastLook)
	defer tick.Stop()
	failed := false
	for {
		now := time.Now()
		begun := stepOf(now) != stepOf(f.sampled) && now.Sub(f.sampled) >= shortestSample
		if (begun || mg.foretold.Load() == nil) && (!mg.Clustered || mg.CaughtUp.Load()) {
			if begun {
				err := f.sample(now)
				if err != nil && !failed {
					mg.Log.Warn("the rates from which the node forecasts cannot be kept", zap.Error(err))
				}
				failed = err != nil
			}
			f.update(now)
		}
		select {
		case <-tick.C:
		case <-mg.Ctx.Done():
			return
		}
	}
}

func stepOf(t time.Time) int64 { return t.Unix() / int64(forecast.Step/time.Second) }

// sample stores the rates since the last sample.
func (f *forecasts) sample(now time.Time) error {
	took := now.Sub(f.sampled).Seconds()
	missed := took > 2*forecast.Step.Seconds() // the machine was suspended, or the clock has jumped
	f.sampled = now
	stored, read := map[string]float64{storedSeries: 0}, make(map[string]float64)
	written, finished := make(map[*replica.Partition]int64), make(map[finisher]uint64)
	for _, p := range f.manager.replicas.Partitions.All() {
		if p.Gone.Load() {
			continue
		}
		written[p] = p.Written.Load()
		rate := float64(written[p]-f.written[p]) / took
		id := p.Stream().ID
		stored[streamSeries(id)] += rate
		stored[storedSeries] += rate
		if !p.Raft.IsLeader() || !consume.Of(p).Any() {
			continue
		}
		for _, c := range consume.Of(p).States("") {
			k, done := finisher{p, c.ID}, c.Floor+c.Above
			finished[k] = done
			if before, known := f.finished[k]; known {
				read[consumerSeries(id, c.Name)] += float64(done-min(done, before)) / took
			}
		}
	}
	f.written, f.finished = written, finished
	if missed {
		return nil
	}
	f.forget()
	var err error
	for s, rates := range map[*forecast.Store]map[string]float64{f.stored: stored, f.read: read} {
		err = cmp.Or(err, s.Add(now, rates))
		err = cmp.Or(err, s.Save())
	}
	return err
}

// forget removes the series of streams that were purged.
func (f *forecasts) forget() {
	streams := f.manager.Catalog.State().Streams
	for _, s := range []*forecast.Store{f.stored, f.read} {
		for _, name := range s.Names() {
			number, _, _ := strings.Cut(strings.TrimPrefix(name, "stream/"), "/")
			if id, err := strconv.ParseUint(number, 10, 64); err == nil && streams[id] == nil {
				s.Remove(name)
			}
		}
	}
}

// learn returns the forecast of what a stream, or the node, stores. It is made once in each half hour.
func (f *forecasts) learn(series string, now time.Time) *forecast.Forecast {
	if half := now.Unix() / int64(forecast.Slot/time.Second); half != f.learned || f.of == nil {
		f.learned, f.of, f.histories = half, make(map[string]*forecast.Forecast), make(map[string][]float64)
	}
	known, done := f.of[series]
	if !done && f.manager.Ctx.Err() == nil {
		f.histories[series] = f.stored.History(series, now)
		began := time.Now()
		known = forecast.Learn(f.histories[series])
		f.of[series] = known
		f.manager.Pause(4 * time.Since(began)) // leaves the processor to clients
	}
	return known
}

// update makes the forecast that others see.
func (f *forecasts) update(now time.Time) {
	mg := f.manager
	all := f.learn(storedSeries, now)
	out := &adminv1.Forecast{Node: mg.Identity.Node, Time: timestamppb.New(now), Stored: rateForecast(all, f.histories[storedSeries], now)}
	if past, start := f.stored.Recent(storedSeries, now); len(past) > 0 {
		out.Stored.Past, out.Stored.PastStartTime, out.Stored.PastStep = past, timestamppb.New(start), durationpb.New(forecast.Step)
	}
	if out.Stored.Reason == "" {
		streams := f.streamsHere(now)
		out.Disk = f.disk(all, streams, now)
		out.Consumers = f.consumers(streams, now)
	}
	if mg.Ctx.Err() == nil { // otherwise some forecasts are missing
		mg.foretold.Store(out)
	}
}

// rateForecast says what the forecast is, or why there is none.
func rateForecast(r *forecast.Forecast, history []float64, now time.Time) *adminv1.RateForecast {
	const day = 24 * time.Hour
	out := new(adminv1.RateForecast)
	for _, v := range history {
		if v > out.Highest { // not for NaN
			out.Highest = v
		}
	}
	if r == nil {
		out.Reason = "the node has not seen a whole day yet"
		out.AnswerTime = timestamppb.New(now.Truncate(forecast.Slot).Add(day - time.Duration(len(history))*forecast.Slot))
		return out
	}
	out.Compared, out.Sure = uint32(r.Record.Forecasts), r.Sure
	if r.Record.Level > 0 {
		out.Error, out.YesterdayError = r.Record.Error/r.Record.Level, r.Record.Yesterday/r.Record.Level
	}
	if r.Record.Worse() {
		out.Reason = `the forecasts were worse than "the same as yesterday"`
		out.AnswerTime = timestamppb.New(now.Truncate(forecast.Slot).Add(forecast.Slot)) // it compares again then
		return out
	}
	out.Basis = adminv1.ForecastBasis_FORECAST_BASIS_LEARNED
	out.StartTime = timestamppb.New(now.Truncate(forecast.Slot))
	out.Mean, out.Low, out.High = r.Mean[:], r.Low[:], r.High[:]
	return out
}

// streamHere is what this node has of a stream.
type streamHere struct {
	*cluster.Stream
	forecast.Stored
	parts, led int
	records    float64 // in the logs
	rate       float64 // mean bytes a second of the latest day
}

// streamsHere describes the streams with replicas on this node, those with most new bytes first.
func (f *forecasts) streamsHere(now time.Time) []*streamHere {
	found := make(map[uint64]*streamHere)
	var all []*streamHere
	for _, p := range f.manager.replicas.Partitions.All() {
		if p.Gone.Load() {
			continue
		}
		st := p.Stream()
		s := found[st.ID]
		if s == nil {
			s = &streamHere{Stream: st, Stored: forecast.Stored{Name: st.Name, MaxAge: st.Retention.MaxAge}}
			found[st.ID], all = s, append(all, s)
		}
		f.add(s, p, now)
	}
	total := 0.0
	for _, s := range all {
		n := 0.0
		history := f.stored.History(streamSeries(s.ID), now)
		for _, v := range history[max(0, len(history)-forecast.Horizon):] {
			if v == v {
				s.rate, n = s.rate+v, n+1
			}
		}
		s.rate /= max(n, 1)
		total += s.rate
	}
	slices.SortFunc(all, func(a, b *streamHere) int { return cmp.Or(cmp.Compare(b.rate, a.rate), cmp.Compare(a.ID, b.ID)) })
	for i, s := range all {
		s.Share = s.rate / max(total, 1e-9)
		if i < forecastStreams && s.rate > 0 {
			s.Rate = f.learn(streamSeries(s.ID), now)
		}
	}
	return all
}

// add adds a partition to its stream: what it has, and when retention deletes that.
func (f *forecasts) add(s *streamHere, p *replica.Partition, now time.Time) {
	b := p.Raft.Log().Bounds()
	s.parts++
	if p.Raft.IsLeader() {
		s.led++
	}
	s.Bytes += float64(b.Bytes)
	records := float64(b.End - b.Start)
	s.records += records
	most := math.Inf(1)
	if r := s.Retention; r.MaxBytes > 0 {
		most = float64(r.MaxBytes)
	}
	if r := s.Retention; r.MaxRecords > 0 && records > 0 {
		most = min(most, float64(r.MaxRecords)*float64(b.Bytes)/records)
	}
	switch {
	case p.Latest != nil: // compaction keeps about as much as there is
		s.MaxBytes += max(float64(b.Bytes), 1)
	case !math.IsInf(most, 1): // retention deletes whole segments, so up to one more stays
		s.MaxBytes += most + float64(f.manager.Config().SegmentBytes)
	}
	if s.MaxAge == 0 {
		return
	}
	rest := float64(b.Bytes)
	for _, seg := range p.Raft.Log().Sealed() {
		if seg.Newest != math.MinInt64 {
			s.Leaves[slotOf(time.UnixMilli(seg.Newest).Add(s.MaxAge).Sub(now))] += float64(seg.Bytes)
			rest -= float64(seg.Bytes)
		}
	}
	s.Leaves[slotOf(s.MaxAge)] += max(rest, 0)
}

func slotOf(d time.Duration) int { return int(min(max(d/forecast.Slot, 0), forecast.Ahead)) }

// disk says when the disk is full.
func (f *forecasts) disk(in *forecast.Forecast, streams []*streamHere, now time.Time) *adminv1.DiskForecast {
	disk := f.manager.disk.State()
	d := forecast.Disk{Free: float64(max(disk.Free-disk.Floor, 0) + f.manager.disk.Pool.Bytes()), In: in}
	type limits struct {
		age   time.Duration
		sized bool
	}
	others := make(map[limits]int) // small streams with the same limits count as one
	for i, s := range streams {
		if s.rate == 0 && s.MaxAge == 0 {
			continue
		}
		k := limits{s.MaxAge, s.MaxBytes > 0}
		at, known := others[k]
		if i < forecastStreams || !known {
			if i >= forecastStreams {
				others[k] = len(d.Stored)
				s.Stored.Name = telemetry.OtherStreams
			}
			d.Stored = append(d.Stored, s.Stored)
			continue
		}
		d.Stored[at].Add(&s.Stored)
	}
	full := d.Full()
	return &adminv1.DiskForecast{FullTime: after(now, full.Likely), EarlyTime: after(now, full.Early), LateTime: after(now, full.Latest),
		AlarmTime: after(now, full.Alarm), Stream: full.Stream, FreeBytes: uint64(d.Free)}
}

// after is a time from now; nil if that is never.
func after(now time.Time, d time.Duration) *timestamppb.Timestamp {
	if d == forecast.Never {
		return nil
	}
	return timestamppb.New(now.Add(d))
}

// late is how old the oldest record must be that a consumer has not finished, before it has a forecast.
const late = time.Minute

// consumers says which consumers that are behind catch up, and which lose records.
func (f *forecasts) consumers(streams []*streamHere, now time.Time) (out []*adminv1.ConsumerForecast) {
	behind := f.manager.consumers.Backlogs.Load()
	if behind == nil {
		return nil
	}
	named := make(map[string]*streamHere)
	for _, s := range streams {
		named[s.Stream.Name] = s
	}
	for _, b := range *behind {
		s := named[b.Stream]
		if s == nil || b.Records == 0 || b.Oldest == 0 || now.Sub(time.UnixMilli(b.Oldest)) < late || s.led == 0 || s.Bytes == 0 {
			continue
		}
		in := s.Rate
		if in == nil || in.Record.Worse() {
			continue
		}
		speeds := f.read.History(consumerSeries(s.ID, b.Consumer), now)
		if len(speeds) == 0 || speeds[len(speeds)-1] != speeds[len(speeds)-1] {
			continue // the speed is not known yet
		}
		part := float64(s.led) / float64(s.parts)
		each := s.Bytes / max(s.records, 1)
		r := forecast.Reader{Left: float64(b.Records), Speed: speeds[len(speeds)-1], In: in, Scale: part / each, Past: f.past(s, now),
			MaxAge: s.MaxAge, OldestAge: now.Sub(time.UnixMilli(b.Oldest)), MaxLeft: s.MaxBytes * part / each}
		o := r.Outcome(.5)
		out = append(out, &adminv1.ConsumerForecast{Stream: b.Stream, Consumer: b.Consumer, LeftRecords: b.Records, Speed: r.Speed,
			CaughtUpTime: after(now, o.CaughtUp), LosesTime: after(now, o.Loses)})
	}
	return out
}

// past returns what the stream has stored in each half hour. Unknown ones count as 0.
func (f *forecasts) past(s *streamHere, now time.Time) []float64 {
	y := slices.Clone(f.histories[streamSeries(s.ID)])
	for i, v := range y {
		if v != v {
			y[i] = 0
		}
	}
	return y
}

// measureForecast adds the forecast to the metrics.
func (mg *Manager) measureForecast(s *telemetry.State) {
	f := mg.foretold.Load()
	if f == nil || f.Disk == nil {
		return
	}
	until := func(t *timestamppb.Timestamp) float64 {
		if t == nil {
			return math.Inf(1)
		}
		return max(time.Until(t.AsTime()).Seconds(), 0)
	}
	out := &telemetry.Forecast{DiskFull: until(f.Disk.AlarmTime), Peak: slices.Max(f.Stored.Mean), Error: f.Stored.Error}
	for _, c := range f.Consumers {
		out.Losses = append(out.Losses, telemetry.Loss{Stream: c.Stream, Consumer: c.Consumer, Until: until(c.LosesTime)})
	}
	s.Forecast = out
}

var _ storage.Observer = disk.LogObserver{}

// latestForecast is the forecast for the admin API; nil if there is none yet.
func (mg *Manager) latestForecast() *adminv1.Forecast { return mg.foretold.Load() }
