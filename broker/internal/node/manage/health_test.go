package manage_test

import (
	"testing"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// A node that has started can serve, and says of each condition that it holds.
func TestReady(t *testing.T) {
	n := StartNode(t, t.TempDir())
	Connect(t, n).StreamOf("orders")
	AwaitHTTP(t, n, "/livez", 200, "ok")
	AwaitHTTP(t, n, "/readyz?verbose", 200, "[+] loops\n[+] not-draining\n[+] catalog\n[+] partitions\n[+] disk\n[+] writes\n[+] started\nok\n")
	AwaitHTTP(t, n, "/version", 200, `"version":"`+env.Version+`","commit":"unknown"`)
	AwaitHTTP(t, n, "/debug/pprof/", 404, "nothing here")
}

// A stream that is being created already counts for the limit, and is not reported as a fault.
func TestRoomForWhatIsBeingMade(t *testing.T) {
	t.Parallel()
	g := NewGate("first")
	n := StartNode(t, t.TempDir(), func(c *env.Config) {
		c.Logger = zap.New(g)
		c.MemoryLimit = 512 << 20 // room for 4,096
	})
	p, q := Connect(t, n), Connect(t, n)
	open := g.Shut()
	defer open()
	p.Send((&wire.CreateStream{Name: "first", Partitions: 60}).AppendTo(nil, p.Next()))
	<-g.Waiting
	if err := n.Manager.CheckPartitions(); err != nil {
		t.Error(err)
	}
	q.Send((&wire.CreateStream{Name: "second", Partitions: 4037}).AppendTo(nil, q.Next()))
	if e := q.RecvError(wire.CodeLimit); e.Value != 4096 {
		t.Errorf("%+v", e)
	}
	if _, err := n.Engine.As(auth.Identity{Name: "operator"}).CreateStream(t.Context(), catalog.StreamSpec{Name: "second", Partitions: 4036}, true); err != nil {
		t.Errorf("a stream that just fits: %v", err)
	}
	q.Create(wire.CreateStream{Name: "second", Partitions: 41})
	open()
	p.Recv(wire.OpTopology)
}
