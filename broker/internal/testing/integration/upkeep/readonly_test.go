package upkeep_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
)

// The count of lost records raises a critical alert. Consumers that have moved to another cluster lose nothing here.
func TestMovedConsumersLoseNothing(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	st := p.StreamOf("orders")
	PutConsumer(t, n, st.ID, "billing", Positions("orders"))
	p.Fill(st, 0, Values("orders", 3, "%d"), Values("orders", 3, "%d"))
	part := ReplicaOn(t, n, n.Catalog.State().Stream("orders"))
	deleteBelow := func(offset uint64) {
		Eventually(t, "the deletion", func() bool { return n.Jobs.MoveStart(part, offset) == nil })
		Expect(t, n, Figures{"tidewire_stream_lost_records_total{stream=orders}": 3})
	}
	deleteBelow(3)
	if _, err := n.Catalog.UpdateStream(t.Context(), "orders", catalog.StreamUpdate{ReadOnly: &catalog.ReadOnly{MovesTo: "paris"}}); err != nil {
		t.Fatal(err)
	}
	Eventually(t, "read-only", func() bool { return part.Stream().Frozen() })
	deleteBelow(6)
}
