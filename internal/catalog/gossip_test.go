package catalog

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest"
)

// lastProbe ends by itself, see Gossip.Close.
var lastProbe = goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode")

// lastIndirectProbe is such a probe that another node has asked for.
var lastIndirectProbe = goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).handleIndirectPing.func2")

// gossipNode is a Gossip on its own port, and the nodes that it has reported.
type gossipNode struct {
	*Gossip
	node         Node
	runs, failed chan Node
	stop         func()
}

// startGossip starts the gossip of a node on a free port. Only nodes with the same cluster and secret find each other.
func startGossip(t *testing.T, node, boot uint64, cluster, secret string, logging ...zap.Option) *gossipNode {
	t.Helper()
	var l net.Listener
	g := &gossipNode{runs: make(chan Node, 100), failed: make(chan Node, 100)}
	for try := 0; g.Gossip == nil; try++ { // the UDP port may be taken
		var err error
		if l, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			t.Fatal(err)
		}
		g.node = Node{ID: node, Incarnation: 1, Boot: boot, Run: fmt.Sprint("run ", boot), Address: l.Addr().String()}
		g.Gossip, err = StartGossip(t.Context(), GossipConfig{Node: g.node, Cluster: cluster, Secret: secret, Listen: l.Addr(),
			Dial: func(ctx context.Context, address string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", address)
			},
			Runs: func(n Node) { g.runs <- n }, Failed: func(n Node) { g.failed <- n },
			Logger: zaptest.NewLogger(t).WithOptions(logging...).Named(fmt.Sprint(node, ".", boot))})
		if err != nil {
			l.Close()
			if try == 10 {
				t.Fatal(err)
			}
		}
	}
	var serving sync.WaitGroup
	serving.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			serving.Go(func() { g.Serve(c) })
		}
	})
	g.stop = sync.OnceFunc(func() {
		l.Close()
		g.Close()
		serving.Wait()
	})
	t.Cleanup(g.stop)
	return g
}

func (g *gossipNode) join(t *testing.T, other *gossipNode) error {
	return g.Join(t.Context(), other.node.Server(), other.node.Boot, other.node.Address)
}

// expectNodes waits until all nodes have arrived on the channel, in any order.
func expectNodes(t *testing.T, from <-chan Node, nodes ...*gossipNode) {
	t.Helper()
	wanted := make(map[Node]bool)
	for _, n := range nodes {
		wanted[n.node] = true
	}
	for len(wanted) > 0 {
		select {
		case n := <-from:
			if !wanted[n] {
				t.Errorf("unexpected node %+v", n)
			}
			delete(wanted, n)
		case <-time.After(time.Minute):
			t.Fatalf("these nodes were not reported: %v", wanted)
		}
	}
}

// TestGossip lets nodes find each other through one of them, restart at other addresses, and fail.
func TestGossip(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent(), lastProbe, lastIndirectProbe)
	a, b, c := startGossip(t, 1, 1, "x", "secret"), startGossip(t, 2, 1, "x", "secret"), startGossip(t, 3, 7, "x", "secret")
	for _, g := range []*gossipNode{b, c} {
		if err := g.join(t, a); err != nil {
			t.Fatal(err)
		}
	}
	expectNodes(t, a.runs, b, c)
	expectNodes(t, b.runs, a, c)
	expectNodes(t, c.runs, a, b)

	b.Leave()
	b.stop()
	b = startGossip(t, 2, 2, "x", "secret")
	if err := c.join(t, b); err != nil {
		t.Fatal(err)
	}
	expectNodes(t, a.runs, b)
	expectNodes(t, c.runs, b)
	expectNodes(t, b.runs, a, c)

	c.stop() // without Leave, as a node that is killed
	moved := startGossip(t, 3, 8, "x", "secret")
	if err := moved.join(t, b); err != nil {
		t.Fatal(err)
	}
	expectNodes(t, a.runs, moved)
	expectNodes(t, a.failed, c)
	expectNodes(t, b.failed, c)
	for _, g := range []*gossipNode{a, b, moved} {
		g.Leave()
		g.stop()
	}
	select {
	case n := <-a.failed: // b has left, which is no failure
		t.Errorf("%+v failed", n)
	default:
	}
}

// TestGossipLogsNothingAfterClose: a probe that outlives Close does not use the logger, which its owner may have closed.
func TestGossipLogsNothingAfterClose(t *testing.T) {
	before := goleak.IgnoreCurrent()
	var logged atomic.Int64
	probing, probes := context.WithCancel(t.Context())
	defer probes()
	a := startGossip(t, 1, 1, "x", "secret", zap.Hooks(func(e zapcore.Entry) error {
		logged.Add(1)
		if strings.Contains(e.Message, "Failed UDP ping") {
			probes()
		}
		return nil
	}))
	b := startGossip(t, 2, 1, "x", "secret")
	if err := a.join(t, b); err != nil {
		t.Fatal(err)
	}
	b.stop()
	limit, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	select {
	case <-probing.Done():
	case <-limit.Done():
		t.Fatal("no probe has failed")
	}
	a.stop()
	atClose := logged.Load()
	for err := goleak.Find(before); err != nil; err = goleak.Find(before) {
		if limit.Err() != nil {
			t.Fatal(err)
		}
	}
	if late := logged.Load() - atClose; late != 0 {
		t.Errorf("messages after Close: %d", late)
	}
}

// TestGossipIgnoresOtherClusters: a node of another cluster, or with another secret, cannot join.
func TestGossipIgnoresOtherClusters(t *testing.T) {
	a := startGossip(t, 1, 1, "x", "secret")
	for _, stranger := range []*gossipNode{startGossip(t, 2, 1, "y", "secret"), startGossip(t, 2, 1, "x", "guess")} {
		if err := stranger.join(t, a); err == nil {
			t.Errorf("%+v has joined", stranger.node)
		}
	}
	if n := len(a.serf.Members()); n != 1 {
		t.Errorf("%d members, want this node alone", n)
	}
}
