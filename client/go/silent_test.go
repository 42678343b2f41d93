package client

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
)

// The node falls silent before the first publish, so it owes the answer to a METADATA or to an OPEN.
func TestFirstPublishLeavesASilentNode(t *testing.T) {
	for _, owed := range []wire.Op{wire.OpMetadata, wire.OpOpen} {
		synctest.Test(t, func(t *testing.T) {
			n := replicatedNetwork(t)
			c := n.connect("a:1,b:1")
			a := n.accept("a:1")
			if owed == wire.OpOpen {
				c.topology.learn(replicas(1, 5, 1, 2))
			}
			a.silent.Store(true)
			n.setDown("a:1", true)
			began := time.Now()
			go func() { _ = c.PublishAsync(t.Context(), message("0"), nil) }()
			a.next(owed)
			n.accept("b:1")
			if took := time.Since(began); took > 3*time.Second {
				t.Errorf("the client waits %v for the answer to %s", took, owed)
			}
		})
	}
}

func TestClientWaitsForItsOnlyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, "a:1")
		c := n.connect("a:1")
		a := n.accept("a:1")
		a.silent.Store(true)
		go func() { _ = c.PublishAsync(t.Context(), message("0"), nil) }()
		select {
		case <-a.gone:
			t.Error("the client has closed the connection")
		case <-time.After(defaultIdle - time.Second):
		}
	})
}

// A node that has too many connections says when to try again. That does not delay the attempts at other nodes.
func TestReconnectHonoursRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(t, "a:1", "b:1")
		refused := make(chan struct{}, 1000)
		n.nodes["b:1"].hello = func(*wire.Hello) []byte {
			refused <- struct{}{}
			e := wire.Error{Code: wire.CodeOverloaded, Bits: wire.ErrorRetriable | wire.ErrorEndsConnection, RetryAfter: time.Second}
			return e.AppendTo(nil, 0)
		}
		n.connect("a:1,b:1")
		n.setDown("a:1", true)
		n.accept("a:1").hangUp()
		<-time.After(2500 * time.Millisecond)
		if len(refused) != 3 {
			t.Errorf("%d attempts in 2.5 s, want 3", len(refused))
		}
		began := time.Now()
		n.setDown("a:1", false)
		if n.accept("a:1"); time.Since(began) > 10*time.Millisecond {
			t.Errorf("the client needs %v to find the other node", time.Since(began))
		}
	})
}
