package broker

import (
	"strings"
	"testing"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// announce has the second node tell the others the newest format that it reads.
func announce(t *testing.T, nodes []*Node, formats int) {
	t.Helper()
	me := nodes[1].peers.self()
	me.Formats = formats
	if err := nodes[1].catalog.Announce(t.Context(), me); err != nil {
		t.Fatal(err)
	}
	for _, n := range nodes {
		if err := n.catalog.Confirm(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

// While one node is too old, the others write nothing that it cannot read. Clients learn which node to upgrade.
func TestAnOldNodeHoldsBackNewRecords(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	announce(t, nodes, cluster.FormatConsumers-1)
	created := createOn(t, nodes[0], cluster.StreamSpec{Name: "a", Replicas: 1})
	leader := leaderOf(t, nodes, created)
	c := connectConsumer(t, leader)
	st := wire.StreamInfo{ID: created.ID, MapVersion: created.MapVersion}
	q := wire.Consume{Stream: st.ID, Consumer: "c", Member: "m", Config: positions("a"), Credit: 1 << 20}
	c.send(q.AppendTo(nil, c.next()))
	names := func(e wire.Error) {
		t.Helper()
		if !strings.Contains(e.Message, "node 2.1") || !strings.Contains(e.Message, "upgrade that node first") || e.Retriable() {
			t.Errorf("%+v", e)
		}
	}
	names(c.refused(wire.CodeUnsupported))
	p := connectConditional(t, leader)
	corr, _ := p.open(st, idempotent)
	p.publishIf(corr, batch(t, 0, values("a", 1, "%d")...), wire.Conditions{}, "id")
	names(p.recvError(wire.CodeUnsupported))
	p.publishIf(corr, batch(t, 0, values("a", 1, "%d")...), wire.Conditions{AtOffset: true}) // is stored as any other batch
	p.acks(corr, 0, 1)
	if leader.catalog.State().Uses(cluster.FormatConsumers) {
		t.Error("the cluster uses what one of its nodes cannot read")
	}

	announce(t, nodes, 0)
	c.owns(c.consume(st, 0, "c", "m", positions("a")), wire.OwnershipGranted, 0)
	p.publishIf(corr, batch(t, 1, values("a", 1, "%d")...), wire.Conditions{}, "id")
	p.acks(corr, 1, 2)
	for _, n := range nodes {
		eventually(t, "the catalog keeps old nodes out", func() bool { return n.catalog.State().Uses(cluster.FormatConsumers) })
	}
}
