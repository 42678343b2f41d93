package nats

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/internal/auth"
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
	s := serve(t, &fakeNode{memory: 128 << 20})
	greedy, modest := talk(t, s), talk(t, s)
	greedy.say("CONNECT {\"verbose\":false}\r\n")
	before := heapBytes()
	refused := greedy.subscribeLong(100)
	if has, counted := heapBytes()-before, s.memory.State.Used(); refused == 0 || has > counted || counted > s.memory.State.Limit() {
		t.Errorf("%d were refused; the others have %d bytes, and count %d", refused, has, counted)
	}
	modest.say("CONNECT {\"verbose\":false}\r\nSUB a" + strings.Repeat(".b", 100) + " 1\r\nPING\r\n")
	modest.expect("PONG")
	greedy.say("UNSUB 0\r\nSUB b" + strings.Repeat(".x", 1000) + " 0\r\nPING\r\n")
	greedy.expect("PONG")
}

// Subscriptions count on every node. So the clients of all nodes together cannot make one node keep more than its budget.
func TestSubscriptionsCountOnOtherNodes(t *testing.T) {
	_, all := startMesh(t)
	c := talk(t, all[0])
	c.say("CONNECT {\"verbose\":false}\r\n")
	c.subscribeLong(3)
	for i, s := range all {
		if got, want := s.memory.State.Used(), int64(3*1000*levelBytes); got < want {
			t.Errorf("node %d counts %d bytes, want at least %d", i+1, got, want)
		}
	}
}

// A message counts from the moment that it waits, also if it is the only one.
func TestFirstMessageCounts(t *testing.T) {
	n := &fakeNode{most: 8 << 20}
	c := newConn(serve(t, n), nil, auth.Identity{})
	c.message("1", &message{subject: []byte("a"), data: make([]byte, protocol.MaxPayload)})
	if got := n.unsent.Swap(0); got < protocol.MaxPayload {
		t.Errorf("%d bytes count", got)
	}
}
