package client

import (
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// A consumer joins a new stream as soon as the node tells of it.
func TestNewStreamsAreJoinedAtOnce(t *testing.T) {
	n := consumersNetwork(t, "a:1")
	for _, node := range n.nodes {
		node.welcome.Features |= wire.FeatureWatch
	}
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Consumer, error) { return c.Consumer(t.Context(), "billing", "*.new", FromNext()) })
	p.metadata(orders(1))
	var corr uint32
	for range 2 { // in any order
		switch f := <-p.in; f.Op {
		case wire.OpConsume:
			p.send(wire.AppendEmpty(nil, wire.OpOK, f.Corr))
		case wire.OpMetadata:
			var m wire.Metadata
			if err := m.DecodeVersion(f.Body, f.Version); err != nil || !m.Watch || m.Name != "*.new" {
				t.Fatalf("%+v, %v", m, err)
			}
			corr = f.Corr
		default:
			t.Fatal(f.Op)
		}
	}
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
	p.send(topologyOf(orders(1)).AppendTo(nil, corr, 0))
	bills := orders(1)
	bills.ID, bills.Name, bills.Subjects = 8, "bills", []string{"bills.>"}
	p.send(topologyOf(bills).AppendTo(nil, corr, 0))
	if _, q := p.consume(); q.Stream != 8 || q.Start.From != wire.FromFirst {
		t.Errorf("%+v", q)
	}
}
