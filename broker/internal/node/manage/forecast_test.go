package manage_test

import (
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap/zaptest"
	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/node/manage"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// teach gives the node a history of three days, in which each series has a steady rate. It ends at now.
func teach(t *testing.T, n *node.Node, dir string, now time.Time, rates map[string]float64) {
	t.Helper()
	begin := now.AddDate(0, 0, -3)
	s, err := forecast.Open(n.Disk.Data.Root, manage.ForecastDir+"/"+dir, manage.ForecastSeries, begin)
	for at := begin; err == nil && !at.After(now); at = at.Add(forecast.Step) {
		err = s.Add(at, rates)
		if next := at.Add(forecast.Step); err == nil && (next.Add(-forecast.Step/2).Unix()/86400 != at.Add(-forecast.Step/2).Unix()/86400 || next.After(now)) {
			err = s.Save()
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// forecaster drives the forecasts of a node with a clock of its own.
type forecaster struct {
	*node.Node
	now  time.Time
	look func(time.Time)
}

// halfHour is a time at which a half hour begins. The streams of a test are older.
func halfHour() time.Time { return time.Now().Add(time.Hour).Truncate(forecast.Slot) }

// startOrders starts a node with the stream orders, and waits for the forecast that the node makes at its start.
func startOrders(t *testing.T, keep wire.Retention) (*node.Node, *replica.Partition) {
	t.Helper()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.Create(wire.CreateStream{Name: "orders", Subjects: []string{"orders.>"}, Partitions: 1, Replicas: 1, Retention: keep})
	p.Fill(st, 0, Values("orders.a", 1000, "%0100d"))
	Eventually(t, "the first forecast", func() bool { return n.Manager.Forecast() != nil })
	return n, ReplicaOn(t, n, n.Catalog.State().Stream("orders"))
}

func drive(n *node.Node, now time.Time) *forecaster {
	f := &forecaster{n, now, n.Manager.OpenForecasts(now).Look}
	f.look(now)
	return f
}

// pass lets minutes pass in which a replica stores so many bytes a second, and returns the forecast then.
func (f *forecaster) pass(minutes int, p *replica.Partition, rate float64) *adminv1.Forecast {
	for range minutes {
		p.Written.Add(int64(60 * rate))
		f.now = f.now.Add(time.Minute)
		f.look(f.now)
	}
	return f.Manager.Forecast()
}

func within(got, want, part float64) bool { return math.Abs(got-want) <= part*want }

// fillsBy reports whether a forecast expects the disk to be full when the rate has used up the bytes that it calls free.
func fillsBy(f *adminv1.Forecast, rate float64) bool {
	return f.Disk.GetFullTime() != nil && within(f.Disk.FullTime.AsTime().Sub(f.Time.AsTime()).Seconds(), float64(f.Disk.FreeBytes)/rate, .02)
}

// fillingIn returns a rate at which the disk of a node is full after about so long.
func fillingIn(n *node.Node, d time.Duration) float64 {
	disk := n.Disk.State()
	return float64(disk.Free-disk.Floor+n.Disk.Pool.Bytes()) / d.Seconds()
}

// warned returns what the judge gets of the forecasts of a node.
func warned(t *testing.T, n *node.Node) *adminv1.NodeActivity {
	return Examined(t, n).Nodes[0].Activity
}

// A new node forecasts its disk from the present rate. After five minutes, wherever they lie on the clock, it has stored a
// step. The judge gets no learned forecast.
func TestForecastAfterFiveMinutes(t *testing.T) {
	t.Parallel()
	n, part := startOrders(t, wire.Retention{MaxAge: 24 * time.Hour})
	for _, offset := range []time.Duration{0, 100 * time.Second, 290 * time.Second} {
		began, rate := halfHour().Add(offset), fillingIn(n, 10*time.Hour)
		f := drive(n, began)
		if got := f.pass(0, part, rate); got.Disk != nil || got.Stored.Reason == "" || !got.Stored.AnswerTime.AsTime().Equal(began.Add(15*time.Second)) {
			t.Errorf("at the start: %v", got)
		}
		f.pass(4, part, rate)
		got := f.pass(1, part, rate)
		if d := got.Disk; got.Stored.Basis != adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE || !fillsBy(got, rate) || d.Stream != "orders" ||
			!d.EarlyTime.AsTime().Before(d.FullTime.AsTime()) || d.AlarmTime != nil || len(got.Stored.Past) != 1 {
			t.Errorf("after five minutes, from %v: %v", offset, got)
		}
		if a := warned(t, n); a.DiskForecast != nil {
			t.Errorf("the judge gets %v", a)
		}
		if err := n.Disk.Data.Root.RemoveAll(manage.ForecastDir); err != nil {
			t.Fatal(err)
		}
	}
}

// A node with a history forecasts at once, and the judge gets that. In a flood it shows the present rate, but the time for warnings stays.
func TestLearnedForecast(t *testing.T) {
	t.Parallel()
	n, part := startOrders(t, wire.Retention{})
	rate, now := fillingIn(n, 5*24*time.Hour), halfHour()
	teach(t, n, "streams", now, map[string]float64{manage.StoredSeries: rate, manage.StreamSeries(part.Stream().ID): rate})
	f := drive(n, now)
	for _, minutes := range []int{0, 5} {
		got := f.pass(minutes, part, rate)
		if got.Stored.Basis != adminv1.ForecastBasis_FORECAST_BASIS_LEARNED || !fillsBy(got, rate) || got.Disk.Stream != "orders" || warned(t, n).DiskForecast.GetAlarmTime() == nil {
			t.Errorf("after %d minutes: %v", minutes, got)
		}
	}
	got := f.pass(5, part, 1000*rate)
	if got.Stored.Basis != adminv1.ForecastBasis_FORECAST_BASIS_PRESENT_RATE || !fillsBy(got, 1000*rate) || !within(got.Disk.AlarmTime.AsTime().Sub(f.now).Seconds(), float64(got.Disk.FreeBytes)/rate, .02) {
		t.Errorf("in a flood: %v", got)
	}
	if got := f.pass(5, part, rate); got.Stored.Basis != adminv1.ForecastBasis_FORECAST_BASIS_LEARNED {
		t.Errorf("after the flood: %v", got)
	}
}

// The bytes that a new replica copies are no traffic. The node forgets the rates of a purged stream.
func TestCopiesAreNoTraffic(t *testing.T) {
	t.Parallel()
	n, part := startOrders(t, wire.Retention{})
	now := halfHour()
	forecasts := n.Manager.OpenForecasts(now)
	if err := forecasts.Stored().Add(now, map[string]float64{manage.StreamSeries(999): 5}); err != nil {
		t.Fatal(err)
	}
	part.Written.Add(1e9) // copied before the first look
	f := &forecaster{n, now, forecasts.Look}
	f.pass(1, part, 1e9)
	got := f.pass(9, part, 1e6)
	if !within(got.Stored.Mean[0], 1e6, .21) || len(got.Stored.Past) != 2 || !within(got.Stored.Past[1], 1e6, .01) || got.Stored.Past[0] > 1e6 {
		t.Errorf("%v", got)
	}
	if names := forecasts.Stored().Names(); len(names) != 2 {
		t.Errorf("it knows %v", names)
	}
}

// Neither damaged files nor a directory that cannot be made stop a node, or its forecast.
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
	n = StartNode(t, dir, func(c *env.Config) { c.Logger = zaptest.NewLogger(t) })
	Eventually(t, "the first forecast", func() bool { return n.Manager.Forecast() != nil })
	now := halfHour()
	forecasts := n.Manager.OpenForecasts(now)
	f := &forecaster{n, now, forecasts.Look}
	if got := f.pass(5, new(replica.Partition), 0); !forecasts.Failed() || got.Disk == nil {
		t.Errorf("failed: %v; %v", forecasts.Failed(), got)
	}
}

// Any node answers for the cluster, also without a majority. It asks the planner where replicas would go, and names a node that is down.
func TestClusterForecast(t *testing.T) {
	nodes := StartCluster(t, 2)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Partitions: 2, Replicas: 1})
	a := Administer(t, nodes[0])
	ask := func(assume ...*adminv1.Assumption) (*adminv1.GetClusterForecastResponse, error) {
		return adminv1.NewForecastServiceClient(a.Conn).GetClusterForecast(a.Ctx, &adminv1.GetClusterForecastRequest{Assumptions: assume})
	}
	await := func(what string, ok func(*adminv1.GetClusterForecastResponse) bool, assume ...*adminv1.Assumption) {
		t.Helper()
		Eventually(t, what, func() bool {
			for _, n := range nodes { // each time, as the node's own first forecast may replace this one
				for _, part := range n.Replicas.Partitions.All() {
					drive(n, halfHour()).pass(5, part, 100)
				}
			}
			got, err := ask(assume...)
			return err == nil && ok(got)
		})
	}
	await("two nodes with twice their traffic", func(got *adminv1.GetClusterForecastResponse) bool {
		return len(got.Nodes) == 2 && !slices.ContainsFunc(got.Nodes, func(n *adminv1.NodeOutlook) bool { return n.Peak.GetRate() < 200 || n.Peak.Fits })
	}, &adminv1.Assumption{Traffic: 2})
	await("the only replica on a lost node", func(got *adminv1.GetClusterForecastResponse) bool {
		m := got.MajorityLoss
		return m.GetTime() != nil && st.Partitions[m.Partition].Nodes[0] == 2 && got.Nodes[1].Lost && got.Nodes[2].Added
	}, &adminv1.Assumption{LoseNode: 2}, &adminv1.Assumption{AddNodes: 1})
	_, err := ask(&adminv1.Assumption{LoseNode: 4})
	a.Refused(err, codes.InvalidArgument, "BAD_REQUEST")

	StopNode(t, nodes[1])
	nodes = nodes[:1]
	await("a node that is down", func(got *adminv1.GetClusterForecastResponse) bool {
		return got.Nodes[1].Unknown && got.Nodes[1].Forecast.Stored.Reason == "the node is down, or node 1, which was asked, is partitioned" && !got.Nodes[0].Unknown
	})
}

// The planner spreads replicas over added nodes, also those of a lone node, and moves them from a lost node to a spare one.
func TestPlaceAhead(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	CreateOn(t, n, catalog.StreamSpec{Name: "orders", Partitions: 6, Replicas: 1})
	c := n.Manager.Outlook(n.Ctx)
	for name, x := range map[string]struct {
		lost  []uint64
		added int
		want  map[uint64]int // how many replicas move to each node
	}{
		"nothing":           {nil, 0, map[uint64]int{}},
		"two added":         {nil, 2, map[uint64]int{2: 2, 3: 2}},
		"lost, none spare":  {[]uint64{1}, 0, map[uint64]int{}},
		"lost, and a spare": {[]uint64{1}, 1, map[uint64]int{2: 6}},
	} {
		got := make(map[uint64]int)
		for _, nodes := range c.Place(x.lost, x.added) {
			got[nodes[0]]++
		}
		if !maps.Equal(got, x.want) {
			t.Errorf("%s: %v, want %v", name, got, x.want)
		}
	}
}

// The forecast of the cluster counts only the streams that the caller may see.
func TestClusterForecastHides(t *testing.T) {
	t.Parallel()
	m := NewMatrix(t)
	for role, want := range map[Role]string{Administrator: "orders and 1", Publisher: "orders and 0", NobodyKnown: " and 0"} {
		got, err := adminv1.NewForecastServiceClient(m.Grpc(role)).GetClusterForecast(t.Context(),
			&adminv1.GetClusterForecastRequest{Assumptions: []*adminv1.Assumption{{LoseNode: 1}}})
		if loss := got.GetMajorityLoss(); err != nil || fmt.Sprintf("%s and %d", loss.GetStream(), loss.GetOthers()) != want {
			t.Errorf("%s: %v, %v", role, got, err)
		}
	}
}
