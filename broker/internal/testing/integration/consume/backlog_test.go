package consume_test

import (
	"fmt"
	"math"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// Metrics say what each consumer has left, and how many records it has lost to retention.
func TestBacklogMetrics(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MetricStreams = 2 })
	p := ConnectConsumer(t, n)
	st := p.StreamOf("orders")
	p.Fill(st, 0, Values("orders", 10, "%d"))
	for i, done := range []uint64{4, 7, 9} {
		corr := p.Consume(st, 0, fmt.Sprintf("c%d", i), "a", Positions("orders"))
		p.Owns(corr, wire.OwnershipGranted, 0)
		p.Reads(corr, 10)
		p.Answer(corr, st, 0, 0, done, wire.OutcomeDone)
		p.Settled(1)
	}
	n.Consumers.CountBacklogs()
	got := Expect(t, n, Figures{
		"tidewire_consumer_left_records{consumer=c0,stream=orders}":       6,
		"tidewire_consumer_left_records{consumer=c1,stream=orders}":       3,
		"tidewire_consumer_left_records{consumer=(other),stream=(other)}": 1,
		"tidewire_stream_lost_records_total{stream=orders}":               0,

		"tidewire_consumer_partition_lag_records{consumer=c0,partition=0,stream=orders}": 6,
		"tidewire_consumer_partition_lag_records{consumer=c1,partition=0,stream=orders}": 3,
		"tidewire_consumer_partition_lag_records{consumer=c2,partition=0,stream=orders}": math.NaN(),
	})
	if age := got["tidewire_consumer_oldest_seconds{consumer=c0,stream=orders}"]; age <= 0 || age > Patience.Seconds() {
		t.Errorf("the oldest record is %v s old", age)
	}

	part := n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 0}]
	consume.Of(part).CountLost(3, 8)
	Expect(t, n, Figures{"tidewire_stream_lost_records_total{stream=orders}": 4 + 1}) // 4 to 7 of c0, and 7 of c1
}
