//go:build sim

package manage_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/node/manage"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/forecast"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// turn is one partition of a member that works off its partitions one after another.
type turn struct {
	publisher       *WireClient
	member          *ConsumerPeer
	corr            uint32
	published, done uint64
}

// consumerRows returns the consumers in the forecast of the cluster, as a node gives it.
func consumerRows(t *testing.T, n *node.Node) (all []*adminv1.ConsumerForecast) {
	t.Helper()
	a := Administer(t, n)
	got, err := adminv1.NewForecastServiceClient(a.Conn).GetClusterForecast(a.Ctx, new(adminv1.GetClusterForecastRequest))
	if err != nil {
		t.Fatal(err)
	}
	for _, one := range got.Nodes {
		all = append(all, one.Forecast.Consumers...)
	}
	return all
}

// The leader of the last partition sees no progress until shortly before the consumer has caught up.
func TestConsumerHasOneForecast(t *testing.T) {
	const (
		backlog, arriving, speed = 1200, 1, 9 // records of each partition, and records a second
		round, asked             = 5, 335     // seconds
	)
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Partitions: 3, Replicas: 1})
	var turns [3]turn
	publish := func(p uint32, records int) {
		turns[p].publisher.Fill(infoOf(st), p, Values("orders.new", records, "%d"))
		turns[p].published += uint64(records)
	}
	for p := range uint32(3) {
		leader := nodes[st.Partitions[p].Nodes[0]-1]
		Eventually(t, "the leader", func() bool {
			part := leader.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: p}]
			return part != nil && part.Raft.IsLeader()
		})
		turns[p] = turn{publisher: Connect(t, leader), member: ConnectConsumer(t, leader)}
		publish(p, backlog)
		turns[p].corr = turns[p].member.Consume(infoOf(st), p, "billing", "w", Positions("orders.>"))
	}

	var expected time.Time
	for began, passed := time.Now(), round; turns[2].done < turns[2].published; passed += round {
		elapse(time.Until(began.Add(time.Duration(passed) * time.Second)))
		budget := uint64(speed * round)
		for p := range uint32(3) {
			publish(p, arriving*round)
			one := &turns[p]
			one.member.Send(wire.Ping{}.AppendTo(nil, wire.OpPing, 0))
			n := min(budget, one.published-one.done)
			if budget -= n; n > 0 {
				one.member.Answer(one.corr, infoOf(st), p, one.done, one.done+n, wire.OutcomeDone)
				one.done += n
			}
		}
		if passed != asked {
			continue
		}
		rows := consumerRows(t, nodes[0])
		if turns[2].done > 0 || len(rows) != 1 || rows[0].CaughtUpTime == nil {
			t.Fatalf("with %d records of the last partition done: %v", turns[2].done, rows)
		}
		expected = rows[0].CaughtUpTime.AsTime()
		var own []*adminv1.ConsumerForecast // what the console gets
		for _, n := range nodes {
			own = append(own, Administer(t, n).Forecast().Consumers...)
			if other := consumerRows(t, n); len(other) != 1 || !proto.Equal(other[0], rows[0]) {
				t.Errorf("node %d answers %v, and node 1 %v", n.Identity.Node, other, rows)
			}
			s := Examined(t, n)
			why := s.Why(diagnose.Target{Kind: diagnose.KindConsumer, Name: "billing"}).Findings[0].Text()
			if want := "catches up in " + prose.Roughly(expected.Sub(s.Now)); !strings.Contains(why, want) {
				t.Errorf("why at node %d lacks %q: %s", n.Identity.Node, want, why)
			}
		}
		if len(own) != 1 || !proto.Equal(own[0], rows[0]) {
			t.Errorf("the nodes have %v, and the cluster %v", own, rows)
		}
	}
	if off := time.Since(expected); off.Abs() > 20*time.Second {
		t.Errorf("it has caught up %v after the forecast", off)
	}
}

// Another node takes over from one that stops. The consumer loses records when they are older than the stream keeps them.
func TestConsumerForecastOutlivesItsNode(t *testing.T) {
	nodes := StartCluster(t, 3)
	st := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "orders", Replicas: 3, Retention: wire.Retention{MaxAge: time.Hour}})
	leader := LeaderOf(t, nodes, st)
	PutConsumer(t, leader, st.ID, "stopped", Positions("orders.>"))
	Publish(t, leader, st, Values("orders.new", 10, "%d")...)
	loses, first := time.Now().Add(time.Hour), st.Partitions[0].Nodes[0]
	check := func() {
		t.Helper()
		rows := consumerRows(t, nodes[first%3])
		if len(rows) != 1 || rows[0].LosesTime.AsTime().Sub(loses).Abs() > time.Second || rows[0].CaughtUpTime != nil || rows[0].Warns {
			t.Errorf("%v, want a loss at %v", rows, loses)
		}
	}
	elapse(75 * time.Second)
	check()
	StopNode(t, nodes[first-1])
	elapse(25 * time.Second)
	check()
}

// With a learned forecast, why and the metrics warn of the same loss.
func TestLossOfConsumerWarns(t *testing.T) {
	n, part := startOrders(t, wire.Retention{MaxAge: 24 * time.Hour})
	id, loses := part.Stream().ID, time.Now().Add(24*time.Hour)
	PutConsumer(t, n, id, "stopped", Positions("orders.>"))
	StopNode(t, n)
	elapse(time.Hour)
	n = StartNode(t, n.Disk.Data.Dir)
	now := time.Now().Truncate(forecast.Step)
	teach(t, n, "streams", now, map[string]float64{manage.StoredSeries: 1000, manage.StreamSeries(id): 1000})
	StopNode(t, n)
	n = StartNode(t, n.Disk.Data.Dir)
	elapse(25 * time.Second)

	all := warned(t, n).ConsumerForecasts
	if len(all) != 1 || all[0].LosesTime.AsTime().Sub(loses).Abs() > time.Minute {
		t.Fatalf("%v, want a loss at %v", all, loses)
	}
	left := time.Until(all[0].LosesTime.AsTime())
	wantFinding(t, n, "consumer-losing", "may lose records of stream orders in "+prose.Roughly(left))
	got := Expect(t, n, nil)[`tidewire_forecast_consumer_loss_seconds{consumer=stopped,stream=orders}`]
	if math.Abs(got-left.Seconds()) > 1 {
		t.Errorf("the metric is %v, want %v", got, left.Seconds())
	}
}
