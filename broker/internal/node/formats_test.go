package node_test

import (
	"strings"
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// While one node is too old, the others write nothing that it cannot read. Clients learn which node to upgrade.
func TestAnOldNodeHoldsBackNewRecords(t *testing.T) {
	t.Parallel()
	nodes := StartUpgradedCluster(t, 3)
	Announce(t, nodes, catalog.FormatConsumers-1)
	created := CreateOn(t, nodes[0], catalog.StreamSpec{Name: "a", Replicas: 1})
	leader := LeaderOf(t, nodes, created)
	c := ConnectConsumer(t, leader)
	st := wire.StreamInfo{ID: created.ID, MapVersion: created.MapVersion}
	q := wire.Consume{Stream: st.ID, Consumer: "c", Member: "m", Config: Positions("a"), Credit: 1 << 20}
	c.Send(q.AppendTo(nil, c.Next()))
	names := func(e wire.Error) {
		t.Helper()
		if !strings.Contains(e.Message, "node 2.1") || !strings.Contains(e.Message, "upgrade that node first") || e.Retriable() {
			t.Errorf("%+v", e)
		}
	}
	names(c.Refused(wire.CodeUnsupported))
	p := ConnectConditional(t, leader)
	corr, _ := p.Open(st, Idempotent)
	p.PublishIf(corr, Batch(t, 0, Values("a", 1, "%d")...), wire.Conditions{}, "id")
	names(p.RecvError(wire.CodeUnsupported))
	p.PublishIf(corr, Batch(t, 0, Values("a", 1, "%d")...), wire.Conditions{AtOffset: true}) // is stored as any other batch
	p.Acks(corr, 0, 1)
	if leader.Catalog.State().Uses(catalog.FormatConsumers) {
		t.Error("the cluster uses what one of its nodes cannot read")
	}

	Announce(t, nodes, 0)
	c.Owns(c.Consume(st, 0, "c", "m", Positions("a")), wire.OwnershipGranted, 0)
	p.PublishIf(corr, Batch(t, 1, Values("a", 1, "%d")...), wire.Conditions{}, "id")
	p.Acks(corr, 1, 2)
	for _, n := range nodes {
		Eventually(t, "the catalog keeps old nodes out", func() bool { return n.Catalog.State().Uses(catalog.FormatConsumers) })
	}
}
