package broker

import (
	"fmt"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// Metrics say what each consumer has left, and how many records it has lost to retention.
func TestBacklogMetrics(t *testing.T) {
	n := startNode(t, t.TempDir(), func(c *Config) { c.MetricStreams = 2 })
	p := connectConsumer(t, n)
	st := p.streamOf("orders")
	p.fill(st, 0, values("orders", 10, "%d"))
	for i, done := range []uint64{4, 7, 9} {
		corr := p.consume(st, 0, fmt.Sprintf("c%d", i), "a", positions("orders"))
		p.owns(corr, wire.OwnershipGranted, 0)
		p.reads(corr, 10)
		p.answer(corr, st, 0, 0, done, wire.OutcomeDone)
		p.settled(1)
	}
	n.countBacklogs()
	got := expect(t, n, figures{
		"tidewire_consumer_left_records{consumer=c0,stream=orders}":       6,
		"tidewire_consumer_left_records{consumer=c1,stream=orders}":       3,
		"tidewire_consumer_left_records{consumer=(other),stream=(other)}": 1,
		"tidewire_stream_lost_records_total{stream=orders}":               0,
	})
	if age := got["tidewire_consumer_oldest_seconds{consumer=c0,stream=orders}"]; age <= 0 || age > patience.Seconds() {
		t.Errorf("the oldest record is %v s old", age)
	}

	part := n.partitions.all()[partKey{st.ID, 0}]
	consumersOf(part).countLost(3, 8)
	expect(t, n, figures{"tidewire_stream_lost_records_total{stream=orders}": 4 + 1}) // 4 to 7 of c0, and 7 of c1
	if part.raft.Group().AtRisk() {
		t.Error("a partition with one replica is at risk")
	}
}

// While a replica is missing, the leader says that one more failure would stop the partition.
func TestAtRiskMetric(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	st := createOn(t, nodes[0], cluster.StreamSpec{Name: "jobs", Replicas: 3})
	atRisk := func() (sum int) {
		for _, n := range nodes {
			if s := n.measure(); s.CatalogLed {
				sum += s.AtRisk
			}
		}
		return sum
	}
	eventually(t, "nothing is at risk", func() bool { return atRisk() == 0 })
	leader := leaderOf(t, nodes, st)
	i := slices.IndexFunc(nodes, func(n *Node) bool { return n != leader })
	stopNode(t, nodes[i])
	nodes = slices.Delete(nodes, i, i+1)
	eventually(t, "the partition is at risk", func() bool { return atRisk() == 1 })
}
