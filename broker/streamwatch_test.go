package broker

import (
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
)

// A client learns of the streams that match its filter when they appear, also if there is none at first.
func TestWatchStreams(t *testing.T) {
	n := startNode(t, t.TempDir())
	p := dial(t, n)
	h := hello()
	h.Features = wire.FeatureWatch
	p.send(h.AppendTo([]byte(wire.Magic), 0))
	p.recv(wire.OpWelcome)
	corr := p.next()
	p.send((&wire.Metadata{Select: wire.SelectFilter, Name: "orders.*", Watch: true}).AppendTo(nil, corr))
	if top := p.topology(); len(top.Streams) != 0 {
		t.Fatalf("%+v", top)
	}
	other := connect(t, n)
	other.create(wire.CreateStream{Name: "jobs"})
	other.create(wire.CreateStream{Name: "orders", Partitions: 2})
	if top := p.topology(); len(top.Streams) != 1 || top.Streams[0].Name != "orders" || len(top.Streams[0].Partitions) != 2 {
		t.Fatalf("%+v", top)
	}
	p.send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
	p.recv(wire.OpOK)
	if left := n.streamWatches.Load(); left != 0 {
		t.Errorf("%d watches are left", left)
	}
	p.send((&wire.Metadata{Select: wire.SelectFilter, Name: "a..b", Watch: true}).AppendTo(nil, p.next()))
	p.recvError(wire.CodeBadName)
}
