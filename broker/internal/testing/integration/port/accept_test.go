package port_test

import (
	"errors"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// A client that is refused reads why, and then the end of the connection. That holds also if the client sent first, and while other refused
// clients go on sending and never read.
func TestRefusedClientsAreTold(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxConnections = 1 })
	Alive(t, Connect(t, n))
	var stubborn sync.WaitGroup
	for range 2 * port.MaxRefused {
		p := Dial(t, n)
		stubborn.Go(func() {
			for {
				if _, err := p.Conn.Write(make([]byte, 4<<10)); err != nil {
					return
				}
			}
		})
	}
	for i := range 100 {
		p := Dial(t, n)
		p.Send(Hello().AppendTo([]byte(wire.Magic), 0))
		p.Send((&wire.Metadata{}).AppendTo(nil, 1)) // the client does not wait for WELCOME
		if e := p.RecvError(wire.CodeOverloaded); e.Bits&wire.ErrorEndsConnection == 0 || e.Value != 1 {
			t.Fatalf("%d: %v", i, &e)
		}
		if _, err := p.Read(); !errors.Is(err, io.EOF) {
			t.Fatalf("%d: after the error %v, want the end", i, err)
		}
		p.Conn.Close()
	}
	stubborn.Wait() // the node ends their connections
	if got := n.Connections.Load(); got != 1 {
		t.Errorf("%d connections are counted, one is open", got)
	}
}

// A client that was refused and stays does not delay the end of the node.
func TestRefusedClientsDoNotHoldStop(t *testing.T) {
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxConnections = 1 })
	Connect(t, n).Conn.Close()
	Eventually(t, "nobody is connected", func() bool { return n.Connections.Load() == 0 })
	Connect(t, n)
	p := Dial(t, n)
	p.RecvError(wire.CodeOverloaded)
	StopNode(t, n)
	Eventually(t, "the refused connection is closed", func() bool {
		_, err := p.Conn.Write([]byte{0})
		return err != nil
	})
}

// A refused connection stays open for a bounded time.
func TestRefusedClientsAreLetGo(t *testing.T) {
	t.Parallel()
	n := StartNode(t, t.TempDir(), func(c *env.Config) { c.MaxConnections = 1 })
	Connect(t, n)
	p := Dial(t, n)
	p.RecvError(wire.CodeOverloaded)
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for { // the client sends something now and then, until the node has closed the connection
		if _, err := p.Conn.Write([]byte{0}); err != nil {
			break
		}
		<-tick.C
	}
}
