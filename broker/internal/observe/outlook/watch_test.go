//go:build !race

package outlook

import (
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/diagnose/catchup"
	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// part is a partition of the consumer billing. It gets 10 records a second, of 100 bytes each.
type part struct {
	stream, owner string
	behind        time.Duration
	speed         float64
}

// snapshot returns three nodes and a consumer, some time after now. Each stream keeps its records for ten hours.
func snapshot(passed time.Duration, parts ...part) *diagnose.Snapshot {
	s := &diagnose.Snapshot{Now: now.Add(passed), Asked: 1, Named: make(map[string]*diagnose.Stream)}
	for id := range uint64(3) {
		s.Nodes = append(s.Nodes, &diagnose.Node{Member: &adminv1.Member{Id: id + 1}, ForecastsLags: true})
	}
	c := &adminv1.Consumer{Name: "billing", Id: 1, Lag: &adminv1.Lag{Oldest: timestamppb.New(s.Now)}}
	s.Consumers = append(s.Consumers, c)
	for _, p := range parts {
		st := s.Named[p.stream]
		if st == nil {
			st = &diagnose.Stream{Stream: &adminv1.Stream{Name: p.stream, Retention: &adminv1.Retention{MaxAge: durationpb.New(10 * time.Hour)}},
				Consumers: s.Consumers}
			s.Named[p.stream] = st
		}
		high := uint64(1e6 + 10*passed.Seconds())
		position := uint64(1e6 - 10*p.behind.Seconds() + p.speed*passed.Seconds())
		lag := &adminv1.Lag{Records: high - position, Oldest: timestamppb.New(s.Now.Add(-time.Duration(high-position) * time.Second / 10))}
		c.PartitionStates = append(c.PartitionStates, &adminv1.ConsumerPartition{Stream: p.stream, Partition: uint32(len(st.Groups)),
			Owner: p.owner, Position: position, HighWatermark: high, Lag: lag, Speed: p.speed})
		st.Groups = append(st.Groups, diagnose.Group{Leader: 3, High: high, Records: 10, Bytes: 100 * high,
			Replicas: []diagnose.Replica{{Node: 1}, {Node: 3}}})
		if c.Lag.Records += lag.Records; lag.Oldest.AsTime().Before(c.Lag.Oldest.AsTime()) {
			c.Lag.Oldest = lag.Oldest
		}
	}
	return s
}

// whole returns the forecast of billing.
func whole(l *Lags) *adminv1.ConsumerForecast {
	return catchup.Forecasts(l.Forecasts()).Of("billing", "orders", "refunds")
}

func outcome(f *adminv1.ConsumerForecast) string {
	if f == nil {
		return "none"
	}
	in := func(at *timestamppb.Timestamp) string {
		if at == nil {
			return "never"
		}
		return fmt.Sprintf("%.1f", at.AsTime().Sub(now).Hours())
	}
	return "caught up " + in(f.CaughtUpTime) + ", loses " + in(f.LosesTime)
}

func TestForecastOfWholeConsumer(t *testing.T) {
	const h = time.Hour
	queue := func(s *diagnose.Snapshot) {
		s.Consumers[0].Queue, s.Consumers[0].Members = new(adminv1.QueueSettings), []string{"w"}
	}
	first := func(s *diagnose.Snapshot) *adminv1.ConsumerPartition { return s.Consumers[0].PartitionStates[0] }
	for name, x := range map[string]struct {
		parts  []part
		change func(*diagnose.Snapshot)
		want   string
	}{
		"it keeps up":                {[]part{{"orders", "a", time.Second, 10}}, nil, "none"},
		"one partition at a time":    {[]part{{"orders", "a", h, 40}, {"orders", "a", h, 0}}, nil, "caught up 1.0, loses never"},
		"one stream at a time":       {[]part{{"orders", "a", h, 40}, {"refunds", "a", h, 0}}, nil, "caught up 1.0, loses never"},
		"about to switch":            {[]part{{"orders", "a", 59 * time.Second, 40}, {"orders", "a", 2 * h, 0}}, nil, "caught up 1.0, loses never"},
		"the slowest member decides": {[]part{{"orders", "a", h, 110}, {"orders", "b", h, 15}}, nil, "caught up 2.0, loses never"},
		"a member with a small lag":  {[]part{{"orders", "a", time.Second, 9.9}, {"orders", "b", h, 20}}, nil, "caught up 1.0, loses never"},
		"fast only in total":         {[]part{{"orders", "a", h, 110}, {"orders", "b", h, 5}}, nil, "caught up never, loses 18.0"},
		"a partition waits too long": {[]part{{"orders", "a", 4 * h, 30}, {"orders", "a", 9 * h, 0}}, nil, "caught up 13.0, loses 1.0"},
		"a partition is stuck":       {[]part{{"orders", "a", 0, 10}, {"orders", "a", h, 0}}, nil, "caught up never, loses 9.0"},
		"a retention below a minute": {[]part{{"orders", "a", 15 * time.Second, 1}}, func(s *diagnose.Snapshot) {
			s.Named["orders"].Retention.MaxAge, first(s).SinceLost = durationpb.New(15*time.Second), durationpb.New(time.Second)
		}, "caught up never, loses 0.0"},
		"no members": {[]part{{"orders", "", h, 0}, {"refunds", "", 3 * h, 0}}, nil, "caught up never, loses 7.0"},
		"a queue":    {[]part{{"orders", "", h, 40}, {"refunds", "", h, 0}}, queue, "caught up 1.0, loses never"},
		"two queues with one name": {[]part{{"orders", "", h, 40}, {"refunds", "", h, 0}},
			func(s *diagnose.Snapshot) { queue(s); s.Consumers[0].Id = 0 }, "caught up never, loses 9.0"},
		"a record that always fails": {[]part{{"orders", "", h, 10}}, func(s *diagnose.Snapshot) {
			queue(s)
			p := first(s)
			p.Position = 1e6 - 36_000
			p.FinishedAbove, p.Lag.Records = p.HighWatermark-p.Position-1, 1
			p.Lag.Oldest, p.Oldest, p.PositionIdle = timestamppb.New(now.Add(-h)), &adminv1.UnfinishedRecord{Failures: 9}, durationpb.New(h)
		}, "caught up never, loses 9.0"},
		"retention counts a delay": {[]part{{"orders", "", h, 0}},
			func(s *diagnose.Snapshot) { first(s).OldestDelay = durationpb.New(5 * h) }, "caught up never, loses 4.0"},
		"it passes what its filters leave out": {[]part{{"orders", "a", h, 20}},
			func(s *diagnose.Snapshot) { first(s).Lag.Records /= 100 }, "caught up 1.0, loses never"},
		"a limit of each partition": {[]part{{"orders", "a", 0, 10}, {"orders", "b", h, 0}},
			func(s *diagnose.Snapshot) { s.Named["orders"].Retention.MaxRecords = 3 * 36_000 }, "caught up never, loses 2.0"},
		"a limit that deletes nothing": {[]part{{"orders", "b", h, 0}}, func(s *diagnose.Snapshot) {
			s.Named["orders"].Retention, s.Named["orders"].KeepsWhenFull = &adminv1.Retention{MaxBytes: 1}, true
		}, "caught up never, loses never"},
	} {
		var w Watch
		for passed := time.Duration(0); passed <= 10*time.Second; passed += 10 * time.Second { // by the leaders' rates, then by offsets
			s := snapshot(passed, x.parts...)
			if x.change != nil {
				x.change(s)
			}
			if got := outcome(whole(w.Observe(s, nil))); got != x.want {
				t.Errorf("%s, after %v: %s, want %s", name, passed, got, x.want)
			}
		}
	}
}

// A new leader reports no speed and no owner at first.
func TestElectionKeepsTheForecast(t *testing.T) {
	var w Watch
	parts := []part{{"orders", "a", time.Hour, 40}, {"orders", "a", time.Hour, 0}}
	w.Observe(snapshot(0, parts...), nil)
	s := snapshot(10*time.Second, parts...)
	p, g := s.Consumers[0].PartitionStates[0], &s.Named["orders"].Groups[0]
	p.Owner, p.Speed, p.Rejoining, g.Leader, g.Records = "", 0, true, 1, 0
	if got := outcome(whole(w.Observe(s, nil))); got != "caught up 1.0, loses never" {
		t.Error(got)
	}
}

// A member still processes records that it got before retention deleted them. The position also moves over those that it loses.
func TestSpeedWhileLosing(t *testing.T) {
	var w Watch
	for passed := time.Duration(0); passed <= 30*time.Second; passed += 10 * time.Second {
		s := snapshot(passed, part{"orders", "a", 10 * time.Hour, 3})
		p := s.Consumers[0].PartitionStates[0]
		p.Position += uint64(7 * passed.Seconds())
		p.StartOffset, p.SinceLost = p.Position+500, durationpb.New(time.Second)
		if got := whole(w.Observe(s, nil)); math.Abs(got.GetSpeed()-3) > .01 {
			t.Errorf("after %v: %v", passed, got)
		}
	}
}

// A new leader has seen no loss yet, and has measured no speed.
func TestElectionKeepsTheForecastWhileLosing(t *testing.T) {
	observe := func(w *Watch, passed time.Duration, leader uint64, retained uint64) *adminv1.ConsumerForecast {
		s := snapshot(passed, part{"orders", "a", 15 * time.Second, 3})
		p, st := s.Consumers[0].PartitionStates[0], s.Named["orders"]
		st.Retention.MaxAge, p.Lost, p.StartOffset, p.SinceLost = durationpb.New(30*time.Second), 900, p.HighWatermark-retained, durationpb.New(time.Second)
		if st.Groups[0].Leader = leader; leader != 3 {
			p.Speed, p.SinceLost = 0, nil
		}
		return whole(w.Observe(s, nil))
	}
	var w Watch
	observe(&w, 0, 3, 200)
	if got := observe(&w, 10*time.Second, 1, 200); got.GetLosesTime() == nil || got.Speed != 3 {
		t.Errorf("after an election: %v", got)
	}
	if got := observe(new(Watch), 0, 1, 200); got.GetLosesTime() == nil {
		t.Errorf("at another node that forecasts: %v", got)
	}
	if got := observe(new(Watch), 0, 1, 3000); got != nil {
		t.Errorf("with a short lag, long after a loss: %v", got)
	}
}

// Only the member that loses records has to be faster.
func TestNeededSpeedOfOneMember(t *testing.T) {
	c := steady.cluster()
	c.Nodes[0].Lags = new(Watch).Observe(snapshot(0, part{"orders", "a", time.Hour, 110}, part{"orders", "b", time.Hour, 5}), nil)
	if got := ask(t, c); got.FirstLoss.GetSpeed() != 115 || math.Abs(got.NeededSpeed-119.5) > .1 {
		t.Errorf("%v needs %v", got.FirstLoss, got.NeededSpeed)
	}
}

func TestOneNodeForecasts(t *testing.T) {
	for want, unable := range map[uint64][]uint64{1: nil, 3: {1}, 2: {1, 3}} { // down, or of 0.2.0; node 2 has no replica
		for asked := uint64(1); asked <= 3; asked++ {
			s := snapshot(0, part{"orders", "a", time.Hour, 20})
			for _, n := range s.Nodes {
				n.ForecastsLags = !slices.Contains(unable, n.Id)
			}
			s.Asked = asked
			if got := whole(new(Watch).Observe(s, nil)); (got != nil) != (asked == want) {
				t.Errorf("without %v, node %d has %v", unable, asked, got)
			}
		}
	}
}

func TestBasisOfConsumers(t *testing.T) {
	const present, learned = adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE, adminv1.ForecastBasis_FORECAST_BASIS_LEARNED
	for name, x := range map[string]struct {
		usual  float64 // records a second; the stream gets 10 at present
		behind time.Duration
		speed  float64
		want   string
		basis  adminv1.ForecastBasis
		warns  bool
	}{
		"a quiet hour":           {30, 2 * time.Hour, 20, "caught up never, loses 28.0", learned, true},
		"it is almost there":     {30, time.Hour / 2, 20, "caught up 0.5, loses never", present, true},
		"a flood":                {2, time.Hour, 5, "caught up never, loses 18.0", present, false},
		"it has stopped":         {10, time.Hour, 0, "caught up never, loses 9.0", learned, true},
		"it has only just begun": {10, 6 * time.Minute, 0, "caught up never, loses 9.9", learned, false},
	} {
		history := slices.Repeat([]float64{100 * x.usual}, 8*forecast.Horizon)
		usual := Usual{Learned: forecast.Learn(history), Warns: true, History: history, PerByte: .01}
		usual.Learned.Record.Present = usual.Learned.Record.Error + usual.Learned.Record.Level
		history[len(history)-20], usual.Recent = math.NaN(), []float64{math.NaN(), 1000}
		lags := new(Watch).Observe(snapshot(0, part{"orders", "a", x.behind, x.speed}), &Report{Streams: []Stream{{Name: "orders", Usual: usual}}})
		got := whole(lags)
		if outcome(got) != x.want || got.Basis != x.basis || got.Warns != x.warns {
			t.Errorf("%s: %s, %v", name, outcome(got), got)
		}
		sent, err := json.Marshal(lags)
		if other := new(Lags); err != nil || json.Unmarshal(sent, other) != nil || !proto.Equal(whole(other), got) {
			t.Errorf("%s: another node gets %v, %v", name, whole(other), err)
		}
	}
}

// The most work of one node: a consumer that never catches up, with one partition in each of many streams.
func BenchmarkLags(b *testing.B) {
	var parts []part
	for i := range maxForecastPartitions {
		parts = append(parts, part{fmt.Sprint("stream", i), "a", time.Hour, 5})
	}
	s := snapshot(0, parts...)
	for b.Loop() {
		new(Watch).Observe(s, nil).Forecasts()
	}
}
