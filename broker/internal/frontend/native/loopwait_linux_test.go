package native_test

import (
	"regexp"
	"runtime"
	"slices"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/proto/wire"
)

// publishInTurn publishes to the streams in turn, and waits for each ack.
func publishInTurn(t *testing.T, p *WireClient, streams ...string) {
	var corrs []uint32
	for _, name := range streams {
		corr, _ := p.Open(p.StreamOf(name), Idempotent)
		corrs = append(corrs, corr)
	}
	for sequence := range uint64(native.ManySwitches) {
		for i, corr := range corrs {
			p.Send(wire.AppendPublish(nil, corr, Batch(t, sequence, Values(streams[i], 1, "v%d")...)))
			p.Acks(corr, sequence, sequence+1)
		}
	}
}

func inPoller(n *node.Node) bool {
	return slices.ContainsFunc(n.Server.Loops(), (*native.Loop).InPoller)
}

// This test also fails if a new version of gnet keeps its epoll descriptor elsewhere.
func TestLoopInPollerWakes(t *testing.T) {
	n := StartNode(t, t.TempDir())
	n.Server.NeverSweep() // a sweep would hide a lost wake-up
	p := Connect(t, n)
	if publishInTurn(t, p, "a"); inPoller(n) {
		t.Error("a loop with one busy partition uses Go's poller")
	}
	publishInTurn(t, p, "a", "b")
	waiting, stacks := regexp.MustCompile(`\[IO wait.*\n(.+\n)*.*awaitWork`), make([]byte, 4<<20)
	awaitWaiting := func() {
		Eventually(t, "the loop waits in Go's poller", func() bool {
			Alive(t, p)
			return waiting.Match(stacks[:runtime.Stack(stacks, true)])
		})
	}
	for range n.Server.Loops() { // one of these connections goes to the waiting loop
		awaitWaiting()
		Connect(t, n)
	}

	var posters sync.WaitGroup
	for range 3 {
		posters.Go(func() {
			for range 2000 {
				n.Server.EachLoopWait(func(*native.Loop) {})
			}
		})
	}
	publishInTurn(t, p, "a", "b")
	posters.Wait()

	awaitWaiting()
	if StopNode(t, n); inPoller(n) {
		t.Error("the stopped node still has the descriptor")
	}
}

func TestIdleLoopLeavesPoller(t *testing.T) {
	n := StartNode(t, t.TempDir())
	p := Connect(t, n)
	n.Server.EachLoopWait(func(l *native.Loop) {
		if l.JoinPoller(); !l.InPoller() {
			t.Error("the loop cannot use Go's poller")
		}
	})
	_ = p.Conn.Close() // its last session
	Eventually(t, "the loop leaves Go's poller", func() bool { return !inPoller(n) })
	for range n.Server.Loops() {
		Alive(t, Connect(t, n))
	}
}
