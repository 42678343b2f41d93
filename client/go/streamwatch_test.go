package client

import (
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// A consumer joins a new stream as soon as the node tells of it.
func TestNewStreamsAreJoinedAtOnce(t *testing.T) {
	n := newNetwork(t, "a:1")
	c := n.connect("a:1")
	p := n.accept("a:1")
	r := async(func() (*Consumer, error) { return c.Consumer(t.Context(), "billing", "*.new", FromNext()) })
	p.metadata(orders(1))
	p.consume()
	watch := wait(t, p.watches)
	var m wire.Metadata
	if err := m.DecodeVersion(watch.Body, watch.Version); err != nil || !m.Watch || m.Name != "*.new" {
		t.Fatalf("%+v, %v", m, err)
	}
	if got := wait(t, r); got.err != nil {
		t.Fatal(got.err)
	}
	p.send(topologyOf(orders(1)).AppendTo(nil, watch.Corr, 0))
	bills := orders(1)
	bills.ID, bills.Name, bills.Subjects = 8, "bills", []string{"bills.>"}
	p.send(topologyOf(bills).AppendTo(nil, watch.Corr, 0))
	if _, q := p.consume(); q.Stream != 8 || q.Start.From != wire.FromFirst {
		t.Errorf("%+v", q)
	}
}
