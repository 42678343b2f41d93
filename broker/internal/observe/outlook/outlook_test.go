//go:build !race

package outlook

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

const (
	hour = 3600 << 20 // bytes that a replica gets in an hour
	day  = 24 * time.Hour
)

var now = time.Date(2030, 1, 2, 3, 0, 0, 0, time.UTC)

type (
	assumption = adminv1.Assumption
	answer     = adminv1.GetClusterForecastResponse
)

// shop describes a cluster with the stream orders. Each of its replicas gets 1 MiB a second, and holds the last ten hours.
type shop struct {
	free   []float64  // of nodes 1, 2 and so on, in hours of one replica
	on     [][]uint64 // the nodes of each partition
	maxAge time.Duration
}

var (
	three  = shop{free: []float64{5, 20, 50}, on: [][]uint64{{1, 2, 3}}}
	four   = shop{free: []float64{30, 30, 30, 30}, on: [][]uint64{{1, 2, 3}, {2, 3, 4}, {3, 4, 1}, {4, 1, 2}}, maxAge: 18 * time.Hour}
	steady = shop{free: []float64{5, 5, 5}, on: [][]uint64{{1, 2, 3}}, maxAge: 10 * time.Hour}
)

func (s shop) cluster() *Cluster {
	c := &Cluster{Now: now, LastNode: uint64(len(s.free)), Place: s.place}
	for i, free := range s.free {
		id, st := uint64(i+1), Stream{Name: "orders", Share: forecast.Share{Usual: 1}}
		for group, on := range s.on {
			if slices.Contains(on, id) {
				st.Replicas = append(st.Replicas, Replica{Group: uint64(group), Limits: Limits{MaxAge: s.maxAge}})
			}
		}
		for i := range st.Replicas {
			r := &st.Replicas[i]
			r.Part = 1 / float64(len(st.Replicas))
			for age := 10*time.Hour - time.Minute; age >= 0; age -= time.Minute {
				r.Held = append(r.Held, forecast.Aged{Age: age, Bytes: hour / 60})
			}
		}
		rate := float64(len(st.Replicas) << 20)
		c.Nodes = append(c.Nodes, Node{ID: id, Forecast: &adminv1.Forecast{Stored: new(adminv1.RateForecast)},
			Report: &Report{Time: now, Free: free * hour, In: forecast.Present([]float64{rate}), Proven: rate, Streams: []Stream{st}}})
	}
	for group, on := range s.on {
		c.Partitions = append(c.Partitions, Partition{Stream: "orders", Number: uint32(group), Group: uint64(group), Nodes: on, Limited: s.maxAge > 0})
	}
	return c
}

// place deals the replicas to the nodes in turn.
func (s shop) place(lost []uint64, added int) map[uint64][]uint64 {
	var nodes []uint64
	for id := range uint64(len(s.free) + added) {
		if !slices.Contains(lost, id+1) {
			nodes = append(nodes, id+1)
		}
	}
	moved, next := make(map[uint64][]uint64), 0
	for group, on := range s.on {
		for i := 0; i < len(on) && len(nodes) >= len(on) && len(lost)+added > 0; i++ {
			moved[uint64(group)], next = append(moved[uint64(group)], nodes[next%len(nodes)]), next+1
		}
	}
	return moved
}

func allShown(*adminv1.ConsumerForecast) bool { return true }
func nothingHidden(string) bool               { return false }

func ask(t *testing.T, c *Cluster, all ...*assumption) *answer {
	t.Helper()
	got, err := c.Answer(t.Context(), all, nothingHidden, allShown)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func keep(factor float64, age time.Duration) *assumption {
	k := &adminv1.KeepAssumption{Stream: "orders", Factor: factor}
	if age != 0 {
		k.MaxAge = durationpb.New(age)
	}
	return &assumption{Keep: k}
}

func hours(at *timestamppb.Timestamp) string {
	if at == nil {
		return "-"
	}
	return fmt.Sprintf("%.1f", at.AsTime().Sub(now).Hours())
}

// summary gives the hours until each disk is full and until a majority is lost, the nodes that it lacks then, and the peaks that do not fit.
func summary(a *answer) string {
	var disks []string
	over := []uint64{}
	for _, n := range a.Nodes {
		switch disks = append(disks, hours(n.Forecast.Disk.GetFullTime())); {
		case n.Unknown:
			disks[len(disks)-1] = "unknown"
		case n.Lost:
			disks[len(disks)-1] = "lost"
		case !n.Peak.Fits && !n.Added:
			over = append(over, n.Forecast.Node)
		}
	}
	majority := "-"
	if m := a.MajorityLoss; m.GetTime() != nil {
		majority = fmt.Sprint(hours(m.Time), m.Nodes)
	}
	return fmt.Sprintf("%s; majority %s; over %v", strings.Join(disks, " "), majority, over)
}

var questions = map[string]struct {
	shop   shop
	assume []*assumption
	want   string
}{
	"the second disk decides": {three, nil, "5.0 20.0 50.0; majority 20.0[1 2]; over []"},
	"twice the traffic":       {three, []*assumption{{Traffic: 2}}, "2.5 10.0 25.0; majority 10.0[1 2]; over [1 2 3]"},
	"factors multiply":        {three, []*assumption{{Traffic: 4}, {Traffic: .25}}, "5.0 20.0 50.0; majority 20.0[1 2]; over []"},
	"lost, none spare":        {three, []*assumption{{LoseNode: 3}}, "5.0 20.0 lost; majority 5.0[3 1]; over []"},
	"lost, and replaced":      {three, []*assumption{{LoseNode: 3}, {AddNodes: 1}}, "5.0 20.0 lost 5.0; majority 5.0[1 4]; over []"},
	"two lost":                {three, []*assumption{{LoseNode: 2}, {LoseNode: 3}, {AddNodes: 2}}, "5.0 lost lost - -; majority 0.0[2 3]; over []"},
	"a larger disk":           {three, []*assumption{{AddDisk: &adminv1.DiskAssumption{Node: 2, Bytes: 100 * hour}}}, "5.0 120.0 50.0; majority 50.0[1 3]; over []"},
	"a limit":                 {three, []*assumption{keep(0, 20*time.Hour)}, "5.0 - -; majority -; over []"},
	"a limit, then twice":     {three, []*assumption{keep(0, 20*time.Hour), keep(2, 0)}, "5.0 20.0 -; majority 20.0[1 2]; over []"},
	"all fits":                {four, nil, "- - - -; majority -; over []"},
	"lost, with spare nodes":  {four, []*assumption{{LoseNode: 4}}, "5.0 5.0 5.0 lost; majority 5.0[1 2]; over [1 2 3]"},
	"added":                   {four, []*assumption{{Traffic: 2}, {AddNodes: 4}}, "12.0 12.0 12.0 12.0 - - - -; majority 12.0[1 2]; over [1 2 3 4]"},
	"steady":                  {steady, nil, "- - -; majority -; over []"},
	"twice as long":           {steady, []*assumption{keep(2, 0)}, "5.0 5.0 5.0; majority 5.0[1 2]; over []"},
	"longer than a week":      {shop{[]float64{240}, [][]uint64{{1}}, 10 * time.Hour}, []*assumption{keep(0, 30*day)}, "240.0; majority 240.0[1]; over []"},
	"full now":                {shop{[]float64{-1}, [][]uint64{{1}}, 10 * time.Hour}, nil, "0.0; majority 0.0[1]; over []"},
}

func TestAnswers(t *testing.T) {
	for name, x := range questions {
		got := ask(t, x.shop.cluster(), x.assume...)
		if summary(got) != x.want {
			t.Errorf("%s: %s, want %s", name, summary(got), x.want)
		}
		if m := got.MajorityLoss; m.GetTime() != nil && (m.EarlyTime.AsTime().After(m.Time.AsTime()) || m.LateTime != nil && m.LateTime.AsTime().Before(m.Time.AsTime())) {
			t.Errorf("%s: the range of %v", name, m)
		}
	}
}

// With each fix no disk fills, and with a little less of it one does.
func TestFixes(t *testing.T) {
	fills := func(a *answer) bool {
		return slices.ContainsFunc(a.Nodes, func(n *adminv1.NodeOutlook) bool { return n.Forecast.Disk.GetFullTime() != nil })
	}
	kinds := make(map[string]int)
	for name, x := range questions {
		c := x.shop.cluster()
		got := ask(t, c, x.assume...)
		if fills(got) != (len(got.Fixes) > 0) {
			t.Errorf("%s: %s, with the fixes %v", name, summary(got), got.Fixes)
		}
		for _, fix := range got.Fixes {
			if after := ask(t, c, slices.Concat(x.assume, fix.Assumptions)...); fills(after) {
				t.Errorf("%s: with %v: %s", name, fix, summary(after))
			}
			less := proto.CloneOf(fix).Assumptions
			switch a := less[0]; {
			case a.AddDisk != nil:
				kinds["disk"]++
				a.AddDisk.Bytes -= 1 << 30
			case a.Keep != nil:
				kinds["keep"]++
				a.Keep.MaxAge = durationpb.New(roundAges[slices.Index(roundAges, a.Keep.MaxAge.AsDuration())+1])
			default:
				kinds["nodes"]++
				if a.AddNodes--; a.AddNodes == 0 {
					less = nil
				}
			}
			if !fills(ask(t, c, slices.Concat(x.assume, less)...)) {
				t.Errorf("%s: %v is not the smallest", name, fix)
			}
		}
	}
	if len(kinds) != 3 {
		t.Errorf("the fixes were %v", kinds)
	}
}

// A node that is down counts as missing, and one that only has no forecast does not. Both are named.
func TestUnknownNodes(t *testing.T) {
	for down, want := range map[bool]string{false: "5.0 unknown 50.0; majority 50.0[1 3]; over []", true: "5.0 unknown 50.0; majority 5.0[2 1]; over []"} {
		c := three.cluster()
		c.Nodes[1].Report, c.Nodes[1].Down = nil, down
		if got := summary(ask(t, c)); got != want {
			t.Errorf("down %v: %s, want %s", down, got, want)
		}
	}
}

// A replica that is being copied will be as large as the others.
func TestMoveUnderWay(t *testing.T) {
	c := three.cluster()
	r := &c.Nodes[2].Report.Streams[0].Replicas[0]
	r.Joining, r.Part, r.Held = true, 0, r.Held[:120]
	c.Partitions[0].Nodes = []uint64{1, 2}
	c.Place = func([]uint64, int) map[uint64][]uint64 { return map[uint64][]uint64{0: {1, 2, 3}} }
	if got := hours(ask(t, c).Nodes[2].Forecast.Disk.FullTime); got != "42.0" {
		t.Errorf("full in %s hours", got)
	}
}

// withReaders returns a cluster in which each reader is an hour behind a stream with 100 records a second.
func withReaders(speeds map[string]float64) *Cluster {
	c := steady.cluster()
	lags := &Lags{Time: now, Streams: map[string]*Arrivals{"orders": {Rate: 100}}}
	for name, speed := range speeds {
		lags.Consumers = append(lags.Consumers, Lag{Consumer: name, Streams: []LagIn{{Stream: "orders", Left: 360_000, Speed: speed}},
			Members: []Member{{{Stream: "orders", Share: 1, Left: 360_000, Speed: speed, Oldest: time.Hour, RecordBytes: 100,
				Limits: Limits{MaxAge: 10 * time.Hour}}}}})
	}
	c.Nodes[1].Lags = lags
	return c
}

func TestFirstLoss(t *testing.T) {
	c := withReaders(map[string]float64{"slow": 50, "stopped": 0, "fast": 120})
	for name, x := range map[string]struct {
		assume []*assumption
		want   string
	}{
		"as it is":      {nil, "stopped 9.0"},
		"twice as long": {[]*assumption{keep(2, 0)}, "stopped 19.0"},
		"too short":     {[]*assumption{keep(0, time.Minute)}, " 0.0"},
	} {
		got := ask(t, c, x.assume...)
		if text := got.FirstLoss.GetConsumer() + " " + hours(got.FirstLoss.GetLosesTime()); !strings.HasSuffix(text, x.want) {
			t.Errorf("%s: %s, want %s", name, text, x.want)
		}
	}
	needed := ask(t, c).NeededSpeed
	for speed, loses := range map[float64]bool{needed: false, needed * .98: true} {
		if got := ask(t, withReaders(map[string]float64{"a": speed})).FirstLoss; (got.GetLosesTime() != nil) != loses {
			t.Errorf("%v is needed, and at %v: %v", needed, speed, got)
		}
	}
	fast := withReaders(map[string]float64{"fast": 120})
	if before, after := ask(t, fast).FirstLoss, ask(t, fast, &assumption{Traffic: 2}).FirstLoss; before.GetLosesTime() != nil ||
		(after.GetLosesTime().AsTime().Sub(now)-23*time.Hour-45*time.Minute).Abs() > time.Minute {
		t.Errorf("%v; with twice the traffic in %s hours", before, hours(after.GetLosesTime()))
	}
}

// The answer names nothing that is hidden, and a hidden stream is refused like one that does not exist.
func TestHidden(t *testing.T) {
	c, all := withReaders(map[string]float64{"stopped": 0}), func(string) bool { return true }
	got, err := c.Answer(t.Context(), []*assumption{{Traffic: 3}}, all, func(*adminv1.ConsumerForecast) bool { return false })
	if text := got.String(); err != nil || strings.Contains(text, "orders") || strings.Contains(text, "stopped") || got.MajorityLoss.GetTime() == nil || len(got.Fixes) != 1 {
		t.Errorf("%v: %s", err, text)
	}
	if _, err := c.Answer(t.Context(), []*assumption{keep(2, 0)}, all, allShown); err != AssumptionError(`there is no stream "orders"`) {
		t.Error(err)
	}
}

func TestWrongAssumptions(t *testing.T) {
	for want, all := range map[string][]*assumption{
		"one has 0":              {{}},
		"one has 2":              {{Traffic: 2, AddNodes: 1}},
		"no node 4":              {{LoseNode: 4}},
		"no node 5":              {{AddNodes: 1}, {AddDisk: &adminv1.DiskAssumption{Node: 5, Bytes: 1}}},
		"at most 100 nodes":      {{AddNodes: 60}, {AddNodes: math.MaxUint32}},
		"not NaN":                {{Traffic: math.NaN()}},
		"not -2":                 {keep(0, day), keep(-2, 0)},
		"not 1e+08":              {{Traffic: 1e4}, {Traffic: 1e4}},
		"no tiered storage":      {{Keep: &adminv1.KeepAssumption{Stream: "orders", LocalBytes: 1}}},
		"no limit":               {keep(2, 0)},
		"either a factor or":     {keep(2, day)},
		"between a second and":   {keep(0, -day)},
		"there may be at most 3": slices.Repeat([]*assumption{{Traffic: 1}}, maxAssumptions+1),
	} {
		_, err := three.cluster().Answer(t.Context(), all, nothingHidden, allShown)
		if wrong, _ := errors.AsType[AssumptionError](err); !strings.Contains(string(wrong), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := three.cluster().Answer(ctx, nil, nothingHidden, allShown); !errors.Is(err, context.Canceled) {
		t.Errorf("without a caller: %v", err)
	}
}

// A node's own forecast is its part in that of the cluster, also after its report has travelled.
func TestReportTravels(t *testing.T) {
	c := withReaders(map[string]float64{"slow": 50})
	own := c.Nodes[1].Report
	own.Streams[0].Replicas[0].Limits.MaxAge = 0
	b, err := json.Marshal(own)
	c.Nodes[1].Report = nil
	if err = errors.Join(err, json.Unmarshal(b, &c.Nodes[1].Report)); err != nil {
		t.Fatal(err)
	}
	got, want := ask(t, c).Nodes[1].Forecast, own.Disk()
	if want.AlarmTime = nil; want.FullTime == nil || !proto.Equal(got.Disk, want) || !proto.Equal(got.Consumers[0], c.Nodes[1].Lags.Forecasts()[0]) {
		t.Errorf("%v, want %v", got, want)
	}
}

// The lowest limit holds on the disk, be it one of retention or of tiering.
func TestLowestLimit(t *testing.T) {
	got := Limits{MaxAge: time.Hour, MoveAge: time.Minute, MaxBytes: 100, MoveBytes: 900}.log()
	if got.MaxAge != time.Minute || got.MaxBytes != 100 {
		t.Errorf("%+v", got)
	}
}

func TestFittingSize(t *testing.T) {
	log := func(name string, has, rate float64) forecast.Log {
		return forecast.Log{Name: name, In: forecast.Present([]float64{rate}), Share: forecast.Share{Usual: 1}, Held: []forecast.Aged{{Bytes: has}}, Segment: 100}
	}
	busy := log("orders", 1000, 50)
	for name, x := range map[string]struct {
		logs []forecast.Log
		want float64
	}{
		"one replica":       {[]forecast.Log{busy}, 9000*.9 - 200},
		"two replicas":      {[]forecast.Log{busy, busy}, 10000*.9/2 - 200},
		"a quiet partition": {[]forecast.Log{busy, log("orders", 1000, 0)}, 10000*.9 - 1000 - 200},
		"another stream":    {[]forecast.Log{busy, log("clicks", 500, 1)}, (9000-3600)*.9 - 200},
	} {
		if got := fittingSize(&forecast.Space{Free: 8000, Logs: x.logs, Within: time.Hour}, "orders"); math.Abs(got-x.want) > 1 {
			t.Errorf("%s: %v, want %v", name, got, x.want)
		}
	}
}

// The forecast offers the size that the fullest node gives the judge, in the form that suits the stream.
func TestSizeFix(t *testing.T) {
	const want = 47 << 30 // 90% of 15 hours
	c := three.cluster()
	fix := ask(t, c).SizeFix.Assumptions[0]
	if own := c.Nodes[0].Report.SizeLimits("orders"); fix.Keep.MaxBytes != want || own[0].Bytes != want {
		t.Errorf("the fix is %v, and the node says %v", fix, own)
	}
	if got := summary(ask(t, c, fix)) + ", " + summary(ask(t, c, fix, keep(2, 0))); got != "- - -; majority -; over [], 5.0 - -; majority -; over []" {
		t.Errorf("with the limit, and with twice as much: %s", got)
	}
	c.Partitions[0].KeepsWhenFull = true
	if got := ask(t, c).SizeFix; got != nil {
		t.Errorf("for a stream that keeps its records: %v", got)
	}
	c.Partitions[0].Tiered = true
	if got := ask(t, c).SizeFix.Assumptions[0].Keep; got.LocalBytes != want || got.MaxBytes != 0 {
		t.Errorf("for a tiered stream: %v", got)
	}
}

// An assumed size limit also deletes records that a consumer has not processed.
func TestSizeLimitOfReaders(t *testing.T) {
	c := withReaders(map[string]float64{"stopped": 0})
	got := ask(t, c, &assumption{Keep: &adminv1.KeepAssumption{Stream: "orders", MaxBytes: 3 * 360_000 * 100}})
	if in := hours(got.FirstLoss.GetLosesTime()); in != "2.0" {
		t.Errorf("it loses records in %s hours", in)
	}
}

// While one node takes over from another, both have the consumer.
func TestConsumerIsListedOnce(t *testing.T) {
	c := withReaders(map[string]float64{"stopped": 0})
	c.Nodes[2].Lags = c.Nodes[1].Lags
	if got := ask(t, c); len(got.Nodes[1].Forecast.Consumers) != 1 || len(got.Nodes[2].Forecast.Consumers) != 0 {
		t.Error(got)
	}
}
