package manage_test

import (
	"math"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"go.uber.org/zap/zaptest"

	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/manage"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/broker/telemetry"
	"github.com/tidewire/tidewire/forecast"
	"github.com/tidewire/tidewire/proto/wire"
)

// teach gives the node a history of ten days, in which all series have the same rate. It ends now.
func teach(t *testing.T, n *node.Node, dir, series string, rate float64) {
	t.Helper()
	now := time.Now()
	begin := now.AddDate(0, 0, -10)
	s, err := forecast.Open(n.Disk.Data.Root, manage.ForecastDir+"/"+dir, manage.ForecastSeries, begin)
	if err != nil {
		t.Fatal(err)
	}
	for at := begin; !at.After(now); at = at.Add(forecast.Step) {
		if err := s.Add(at, map[string]float64{series: rate, manage.StoredSeries: rate}); err != nil {
			t.Fatal(err)
		}
		if at.Add(forecast.Step).Unix()/86400 != at.Unix()/86400 || at.Add(forecast.Step).After(now) {
			if err := s.Save(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

// A new node says when it will answer. One with a history says when its disk is full, and which stream fills it.
func TestForecast(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1})
	a := Administer(t, n)
	Until(t, "the first forecast", func() bool { return a.Forecast().Time != nil })
	f := a.Forecast()
	if wait := time.Until(f.Stored.AnswerTime.AsTime()); f.Stored.Reason == "" || f.Disk != nil || wait < 23*time.Hour || wait > 24*time.Hour {
		t.Errorf("a new node says %v", f)
	}

	free := n.Disk.State()
	rate := float64(free.Free-free.Floor) / (12 * 3600) // full in 12 hours
	teach(t, n, "streams", manage.StreamSeries(st.ID), rate)
	n.Manager.OpenForecasts(time.Now()).Update(time.Now())
	f = a.Forecast()
	if f.Disk == nil || f.Disk.Stream != "orders" || !f.Stored.Sure || math.Abs(time.Until(f.Disk.FullTime.AsTime()).Hours()-12) > 1 {
		t.Errorf("%v", f)
	}
}

// Counted rates are those of the records that were stored. The node keeps them when it is stopped, and forgets purged streams.
func TestForecastSamples(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1})
	p.Fill(st, 0, Values("orders.a", 1000, "%0100d"))
	now := time.Now()
	f := n.Manager.OpenForecasts(now)
	later := now.Add(forecast.Step)
	if err := f.Sample(later); err != nil {
		t.Fatal(err)
	}
	after := later.Add(time.Hour)
	for _, name := range []string{manage.StoredSeries, manage.StreamSeries(st.ID)} {
		sum := 0.0
		for _, v := range f.Stored().History(name, after) {
			if v == v {
				sum += v * forecast.Step.Seconds()
			}
		}
		if sum < 100_000 || sum > 200_000 {
			t.Errorf("%s: %v bytes", name, sum)
		}
	}
	if err := f.Stored().Add(later, map[string]float64{manage.StreamSeries(999): 5}); err != nil {
		t.Fatal(err)
	}
	f.Forget()
	if names := f.Stored().Names(); len(names) != 2 {
		t.Errorf("it knows %v", names)
	}
}

// Neither damaged files nor a directory that cannot be made stop a node.
func TestForecastWithoutFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := StartNode(t, dir)
	StopNode(t, n)
	if err := os.RemoveAll(filepath.Join(dir, manage.ForecastDir)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, manage.ForecastDir), []byte("not a directory"), 0o600); err != nil {
		t.Fatal(err)
	}
	n = StartNode(t, dir, func(c *base.Config) { c.Logger = zaptest.NewLogger(t) })
	f := n.Manager.OpenForecasts(time.Now())
	if err := f.Sample(time.Now().Add(forecast.Step)); err == nil {
		t.Error("the rates were kept in a file")
	}
	f.Update(time.Now())
}

// A consumer that has stopped loses records when they are older than the stream keeps them. One that is fast enough catches up.
func TestForecastOfConsumers(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1, Retention: wire.Retention{MaxAge: 24 * time.Hour}})
	p.Fill(st, 0, Values("orders.a", 1000, "%0100d"))
	Until(t, "a forecast", func() bool { return n.Manager.LatestForecast() != nil })
	teach(t, n, "streams", manage.StreamSeries(st.ID), 1000) // bytes, about 8 records
	teach(t, n, "consumers", manage.ConsumerSeries(st.ID, "fast"), 100)
	f := n.Manager.OpenForecasts(time.Now())
	now := time.Now()
	if err := f.Read().Add(now.Truncate(forecast.Slot), map[string]float64{manage.ConsumerSeries(st.ID, "fast"): 100, manage.ConsumerSeries(st.ID, "stopped"): 0}); err != nil {
		t.Fatal(err)
	}
	old := now.Add(-10 * time.Hour).UnixMilli()
	n.Consumers.Backlogs.Store(&[]telemetry.Backlog{{Stream: "orders", Consumer: "fast", Records: 360_000, Oldest: old}, {Stream: "orders", Consumer: "stopped", Records: 360_000, Oldest: old},
		{Stream: "orders", Consumer: "keeps up", Records: 3, Oldest: now.UnixMilli()}})
	f.Update(now)
	all := Administer(t, n).Forecast().Consumers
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
	n := StartNode(t, t.TempDir())
	f := n.Manager.OpenForecasts(time.Now())
	free := n.Disk.State()
	rate := float64(free.Free-free.Floor) / (6 * 3600)
	day := make([]float64, 2*forecast.Horizon)
	for i := range day {
		day[i] = rate
	}
	var all []*manage.StreamHere
	for i := range 4000 {
		s := manage.NewStreamHere(1, forecast.Stored{Name: strconv.Itoa(i), Share: 1. / 4000})
		if i%2 == 0 {
			s.MaxAge = time.Hour
		}
		all = append(all, s)
	}
	disk := f.Disk(forecast.Learn(day), all, time.Now())
	if hours := time.Until(disk.FullTime.AsTime()).Hours(); hours < 10 || hours > 12 || disk.Stream != telemetry.OtherStreams { // half of the streams keep only an hour
		t.Errorf("full in %v hours: %v", hours, disk)
	}
}
