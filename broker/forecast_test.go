package broker

import (
	"math"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"go.uber.org/zap/zaptest"

	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// teach gives the node a history of ten days, in which all series have the same rate. It ends now.
func teach(t *testing.T, n *Node, dir, series string, rate float64) {
	t.Helper()
	now := time.Now()
	begin := now.AddDate(0, 0, -10)
	s, err := forecast.Open(n.data.root, forecastDir+"/"+dir, forecastSeries, begin)
	if err != nil {
		t.Fatal(err)
	}
	for at := begin; !at.After(now); at = at.Add(forecast.Step) {
		if err := s.Add(at, map[string]float64{series: rate, storedSeries: rate}); err != nil {
			t.Fatal(err)
		}
		if at.Add(forecast.Step).Unix()/86400 != at.Unix()/86400 || at.Add(forecast.Step).After(now) {
			if err := s.Save(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func (a *api) forecast() *adminv1.Forecast {
	a.t.Helper()
	r, err := a.GetForecast(a.ctx, &adminv1.GetForecastRequest{})
	if err != nil {
		a.t.Fatal(err)
	}
	return r.Forecast
}

// A new node says when it will answer. One with a history says when its disk is full, and which stream fills it.
func TestForecast(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	st := p.create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1})
	a := administer(t, n)
	until(t, "the first forecast", func() bool { return a.forecast().Time != nil })
	f := a.forecast()
	if wait := time.Until(f.Stored.AnswerTime.AsTime()); f.Stored.Reason == "" || f.Disk != nil || wait < 23*time.Hour || wait > 24*time.Hour {
		t.Errorf("a new node says %v", f)
	}

	free := n.diskState()
	rate := float64(free.Free-free.Floor) / (12 * 3600) // full in 12 hours
	teach(t, n, "streams", streamSeries(st.ID), rate)
	n.openForecasts(time.Now()).update(time.Now())
	f = a.forecast()
	if f.Disk == nil || f.Disk.Stream != "orders" || !f.Stored.Sure || math.Abs(time.Until(f.Disk.FullTime.AsTime()).Hours()-12) > 1 {
		t.Errorf("%v", f)
	}
}

// Counted rates are those of the records that were stored. The node keeps them when it is stopped, and forgets purged streams.
func TestForecastSamples(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	p := connect(t, n)
	st := p.create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1})
	p.fill(st, 0, values("orders.a", 1000, "%0100d"))
	now := time.Now()
	f := n.openForecasts(now)
	later := now.Add(forecast.Step)
	if err := f.sample(later); err != nil {
		t.Fatal(err)
	}
	after := later.Add(time.Hour)
	for _, name := range []string{storedSeries, streamSeries(st.ID)} {
		sum := 0.0
		for _, v := range f.stored.History(name, after) {
			if v == v {
				sum += v * forecast.Step.Seconds()
			}
		}
		if sum < 100_000 || sum > 200_000 {
			t.Errorf("%s: %v bytes", name, sum)
		}
	}
	if err := f.stored.Add(later, map[string]float64{streamSeries(999): 5}); err != nil {
		t.Fatal(err)
	}
	f.forget()
	if names := f.stored.Names(); len(names) != 2 {
		t.Errorf("it knows %v", names)
	}
}

// Neither damaged files nor a directory that cannot be made stop a node.
func TestForecastWithoutFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := startNode(t, dir)
	stopNode(t, n)
	if err := os.RemoveAll(filepath.Join(dir, forecastDir)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, forecastDir), []byte("not a directory"), 0o600); err != nil {
		t.Fatal(err)
	}
	n = startNode(t, dir, func(c *Config) { c.Logger = zaptest.NewLogger(t) })
	f := n.openForecasts(time.Now())
	if err := f.sample(time.Now().Add(forecast.Step)); err == nil {
		t.Error("the rates were kept in a file")
	}
	f.update(time.Now())
}

// A consumer that has stopped loses records when they are older than the stream keeps them. One that is fast enough catches up.
func TestForecastOfConsumers(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	p := connect(t, n)
	st := p.create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1, Retention: wire.Retention{MaxAge: 24 * time.Hour}})
	p.fill(st, 0, values("orders.a", 1000, "%0100d"))
	until(t, "a forecast", func() bool { return n.latestForecast() != nil })
	teach(t, n, "streams", streamSeries(st.ID), 1000) // bytes, about 8 records
	teach(t, n, "consumers", consumerSeries(st.ID, "fast"), 100)
	f := n.openForecasts(time.Now())
	now := time.Now()
	if err := f.read.Add(now.Truncate(forecast.Slot), map[string]float64{consumerSeries(st.ID, "fast"): 100, consumerSeries(st.ID, "stopped"): 0}); err != nil {
		t.Fatal(err)
	}
	old := now.Add(-10 * time.Hour).UnixMilli()
	n.backlogs.Store(&[]telemetry.Backlog{{Stream: "orders", Consumer: "fast", Records: 360_000, Oldest: old}, {Stream: "orders", Consumer: "stopped", Records: 360_000, Oldest: old},
		{Stream: "orders", Consumer: "keeps up", Records: 3, Oldest: now.UnixMilli()}})
	f.update(now)
	all := administer(t, n).forecast().Consumers
	if len(all) != 2 || all[0].LosesTime != nil || all[0].CaughtUpTime == nil || all[1].CaughtUpTime != nil || all[1].LosesTime == nil {
		t.Fatalf("%v", all)
	}
	if hours := time.Until(all[0].CaughtUpTime.AsTime()).Hours(); hours < 1 || hours > 1.5 {
		t.Errorf("it catches up in %v hours", hours)
	}
	if hours := time.Until(all[1].LosesTime.AsTime()).Hours(); hours < 13 || hours > 15 {
		t.Errorf("it loses records in %v hours", hours)
	}
}

// A node with thousands of streams forecasts the largest by themselves, and the others together.
func TestForecastOfManyStreams(t *testing.T) {
	t.Parallel()
	n := startNode(t, t.TempDir())
	f := n.openForecasts(time.Now())
	free := n.diskState()
	rate := float64(free.Free-free.Floor) / (6 * 3600)
	day := make([]float64, 2*forecast.Horizon)
	for i := range day {
		day[i] = rate
	}
	var all []*streamHere
	for i := range 4000 {
		s := &streamHere{Stream: new(cluster.Stream), rate: 1, Stored: forecast.Stored{Name: strconv.Itoa(i), Share: 1. / 4000}}
		if i%2 == 0 {
			s.MaxAge = time.Hour
		}
		all = append(all, s)
	}
	disk := f.disk(forecast.Learn(day), all, time.Now())
	if hours := time.Until(disk.FullTime.AsTime()).Hours(); hours < 10 || hours > 12 || disk.Stream != telemetry.OtherStreams { // half of the streams keep only an hour
		t.Errorf("full in %v hours: %v", hours, disk)
	}
}
