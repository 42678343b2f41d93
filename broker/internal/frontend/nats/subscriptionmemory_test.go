package nats_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// subscribeLong makes subscriptions with many tokens, and returns how many were refused.
func (c *talker) subscribeLong(count int) (refused int) {
	for i := range count {
		c.say(fmt.Sprintf("SUB a%d%s %d\r\nPING\r\n", i, strings.Repeat(".x", 1000), i))
		for line := c.line(); line != "PONG"; line = c.line() {
			if !strings.HasPrefix(line, "-ERR 'maximum subscriptions exceeded") || !strings.Contains(line, "memory.limit") {
				c.t.Fatalf("got %q", line)
			}
			refused++
		}
	}
	return refused
}

func heapBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// The subscriptions of one client take no more than they count, and leave room for those of another client.
func TestSubscriptionsCount(t *testing.T) {
	n := serve(t, func(c *env.Config) { c.MemoryLimit = 128 << 20 })
	greedy, modest := talk(t, n), talk(t, n)
	greedy.say("CONNECT {\"verbose\":false}\r\n")
	before := heapBytes()
	refused := greedy.subscribeLong(100)
	if has, counted := heapBytes()-before, n.Memory.State.Used(); refused == 0 || has > counted || counted > n.Memory.State.Limit() {
		t.Errorf("%d were refused; the others have %d bytes, and count %d", refused, has, counted)
	}
	modest.say("CONNECT {\"verbose\":false}\r\nSUB a" + strings.Repeat(".b", 100) + " 1\r\nPING\r\n")
	modest.expect("PONG")
	greedy.say("UNSUB 0\r\nSUB b" + strings.Repeat(".x", 1000) + " 0\r\nPING\r\n")
	greedy.expect("PONG")
}

// Subscriptions count on every node. So the clients of all nodes together cannot make one node keep more than its budget.
func TestSubscriptionsCountOnOtherNodes(t *testing.T) {
	t.Parallel()
	all := startMesh(t)
	c := talk(t, all[0])
	c.say("CONNECT {\"verbose\":false}\r\n")
	c.subscribeLong(3)
	for i, n := range all {
		if got, want := n.Memory.State.Used(), int64(3*1000*nats.LevelBytes); got < want {
			t.Errorf("node %d counts %d bytes, want at least %d", i+1, got, want)
		}
	}
}

// A message counts from the moment that it waits, also if it is the only one.
func TestFirstMessageCounts(t *testing.T) {
	t.Parallel()
	n := serve(t)
	n.NATS.QueueMessage(make([]byte, protocol.MaxPayload))
	if got := n.Outbound.Swap(0); got < protocol.MaxPayload {
		t.Errorf("%d bytes count", got)
	}
}
