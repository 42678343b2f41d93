//go:build sim || faults

package manage_test

import (
	"errors"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/node/manage"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// plantRates writes nine days into a store of a node. Each stream has one rate, and another in the last three hours.
func plantRates(t *testing.T, n *node.Node, store string, end time.Time, rates map[uint64][2]float64) {
	t.Helper()
	root, err := os.OpenRoot(n.Disk.Data.Dir)
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	at := end.Add(-9 * 24 * time.Hour)
	s, err := forecast.Open(root, manage.ForecastDir+"/"+store, manage.ForecastSeries, at)
	for ; err == nil && !at.After(end); at = at.Add(forecast.Step) {
		step := make(map[string]float64)
		for id, r := range rates {
			if step[manage.StreamSeries(id)] = r[0]; end.Sub(at) < 3*time.Hour {
				step[manage.StreamSeries(id)] = r[1]
			}
		}
		if err = s.Add(at, step); at.Unix()%86400 == 0 || at.Equal(end) {
			err = errors.Join(err, s.Save())
		}
	}
	if err != nil {
		t.Fatal(err)
	}
}

// unusualIn returns the findings about unusual traffic, one in each line.
func unusualIn(r *diagnose.Report) (text string) {
	for _, f := range r.Findings {
		if f.Kind == "stream-silent" || f.Kind == "stream-flood" {
			text += f.Level + " " + f.Kind + " " + f.About + ": " + f.Why + "\n"
		}
	}
	return text
}

// without returns the first node without a replica of a stream.
func without(st *catalog.Stream) uint64 {
	id := uint64(1)
	for slices.ContainsFunc(st.Partitions, func(p catalog.Partition) bool { return slices.Contains(p.Nodes, id) }) {
		id++
	}
	return id
}

func TestUnusualTrafficOnThreeNodes(t *testing.T) {
	t.Parallel()
	nodes, end := StartCluster(t, 3), time.Now().Truncate(forecast.Step)
	create := func(name string, partitions uint32, replicas uint8) *catalog.Stream {
		return CreateOn(t, nodes[0], catalog.StreamSpec{Name: name, Partitions: partitions, Replicas: replicas})
	}
	clicks, orders, steady, stopped := create("clicks", 2, 1), create("orders", 1, 2), create("steady", 1, 3), create("stopped", 1, 3)
	for i, n := range nodes {
		StopNode(t, n)
		rates := map[uint64][2]float64{clicks.ID: {500, 50000}, orders.ID: {800, 0}, stopped.ID: {800, 0},
			steady.ID: {800, []float64{0, 800, 80000}[i]}} // one replica lags, and one catches up
		if n.Identity.Node == without(orders) {
			delete(rates, orders.ID)
		}
		plantRates(t, n, "streams", end, rates)
		plantRates(t, n, "outages", end, map[uint64][2]float64{stopped.ID: {math.NaN(), 1}})
		nodes[i] = StartNode(t, n.Disk.Data.Dir, InCluster(nodes[(i+1)%3]), func(c *env.Config) { c.Address = n.Addr().String() })
	}
	await := func(asked *node.Node, parts ...string) {
		t.Helper()
		a, got := Administer(t, asked), new(strings.Builder)
		Eventually(t, got, func() bool {
			for _, n := range nodes {
				n.Manager.JudgeNow()
			}
			r, err := adminv1.NewFindingServiceClient(a.Conn).Examine(a.Ctx, new(adminv1.ExamineRequest))
			if err != nil {
				t.Fatal(err)
			}
			text := unusualIn(diagnose.ReportOf(r.Report))
			got.Reset()
			got.WriteString(text)
			return strings.Count(text, "\n") == 2 && !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(text, p) })
		})
	}
	const silent = "note stream-silent stream orders: It stores 0 B/s. Its usual range at this hour is 800 B/s to 800 B/s."
	for _, n := range nodes {
		await(n, silent, "warning stream-flood stream clicks: It stores 9")
	}

	other := nodes[without(clicks)-1]
	ProduceTo(t, LogClient(t, other, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithUserAgent("crawler")), "clicks.a", "a")
	other.Clients.Sample(time.Now())
	await(nodes[0], `The grpc client "crawler `)

	target := []uint64{without(orders), orders.Partitions[0].Nodes[1]} // the preferred leader leaves
	Move(t, nodes[0], orders, target...)
	AwaitPlace(t, nodes, orders, slices.Sorted(slices.Values(target))...)
	await(nodes[0], silent)
}

// The node counts a silence only while the stream can take publishes.
func TestOutageIsNoSilence(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	st, now := CreateOn(t, n, catalog.StreamSpec{Name: "orders"}), halfHour()
	part := ReplicaOn(t, n, st)
	Eventually(t, "the first forecast", func() bool { return n.Manager.Forecast() != nil })
	plantRates(t, n, "streams", now, map[uint64][2]float64{st.ID: {800, 800}})
	forecasts := n.Manager.OpenForecasts(now)
	f := &forecaster{n, now, forecasts.Look}
	f.look(now)
	outage := Examined(t, n)
	outage.Nodes[0].Activity.DiskFull = true
	for range 20 {
		n.Manager.NoteTraffic(outage)
		f.pass(1, part, 0)
	}
	f.pass(20, part, 0)
	if got := forecasts.TrafficOf(f.now); !got.Silent || !got.Since.Equal(now.Add(20*time.Minute)) {
		t.Errorf("%+v", got)
	}
	f.pass(5, part, 800)
	if got := forecasts.TrafficOf(f.now); got.Silent || !got.Learned {
		t.Errorf("after the silence: %+v", got)
	}
}
