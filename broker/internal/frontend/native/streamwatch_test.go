package native_test

import (
	"testing"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client learns of the streams that match its filter when they appear, also if there is none at first.
func TestWatchStreams(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Dial(t, n)
	h := Hello()
	h.Features = wire.FeatureWatch
	p.Send(h.AppendTo([]byte(wire.Magic), 0))
	p.Recv(wire.OpWelcome)
	corr := p.Next()
	p.Send((&wire.Metadata{Select: wire.SelectFilter, Name: "orders.*", Watch: true}).AppendTo(nil, corr))
	if top := p.Topology(); len(top.Streams) != 0 {
		t.Fatalf("%+v", top)
	}
	other := Connect(t, n)
	other.Create(wire.CreateStream{Name: "jobs"})
	other.Create(wire.CreateStream{Name: "orders", Partitions: 2})
	if top := p.Topology(); len(top.Streams) != 1 || top.Streams[0].Name != "orders" || len(top.Streams[0].Partitions) != 2 {
		t.Fatalf("%+v", top)
	}
	p.Send(wire.AppendEmpty(nil, wire.OpUnsub, corr))
	p.Recv(wire.OpOK)
	if left := n.Server.StreamWatches().Load(); left != 0 {
		t.Errorf("%d watches are left", left)
	}
	p.Send((&wire.Metadata{Select: wire.SelectFilter, Name: "a..b", Watch: true}).AppendTo(nil, p.Next()))
	p.RecvError(wire.CodeBadName)
}
