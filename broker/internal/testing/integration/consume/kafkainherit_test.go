package consume_test

import (
	"testing"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/replica"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// In a new partition, a consumer of the stream begins with the first record, and a new consumer where it wants to.
func TestConsumersInNewPartition(t *testing.T) {
	n := StartNode(t, t.TempDir())
	w, p := Connect(t, n), ConnectConsumer(t, n)
	st := w.Create(wire.CreateStream{Name: "orders"})
	w.Fill(st, 0, Values("orders", 3, "%d"))
	begins := func(partition uint32, consumer string, want uint64) {
		t.Helper()
		corr := p.Next()
		p.Send((&wire.Consume{Stream: st.ID, Partition: partition, Consumer: consumer, Member: "a", Config: Positions("orders"), Credit: 1,
			Start: wire.Start{From: wire.FromNext}}).AppendTo(nil, corr))
		p.Owns(corr, wire.OwnershipGranted, want)
	}
	begins(0, "known", 3)
	w.Open(st, wire.Open{})
	Grow(t, n, "orders", 2)
	w.Topology() // the node tells each producer, which would otherwise get this frame in place of an ACK
	added := consume.Of(n.Replicas.Partitions.All()[replica.Key{Stream: st.ID, Number: 1}])
	Eventually(t, "the consumers are known in the new partition", func() bool { return !added.Inherits() })
	w.Fill(w.StreamOf("orders"), 1, Values("orders", 2, "%d"))
	begins(1, "known", 0)
	begins(1, "new", 2)
}
