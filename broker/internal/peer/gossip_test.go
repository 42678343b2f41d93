package peer_test

import (
	"net"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base"
	"github.com/tidewire/tidewire/broker/internal/node"
	. "github.com/tidewire/tidewire/broker/internal/nodetest"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/internal/deaf"
)

// gossips reports whether the node takes part in gossip.
func gossips(n *node.Node) bool {
	g := n.Peers.Gossip()
	g.Mu().Lock()
	defer g.Mu().Unlock()
	return g.Serf() != nil
}

// TestGossipStarts checks that gossip starts with the first other node. A node whose UDP port is in use runs without gossip.
func TestGossipStarts(t *testing.T) {
	t.Parallel()
	first := StartNode(t, t.TempDir(), InCluster(nil))
	if gossips(first) {
		t.Error("a lone node takes part in gossip")
	}
	taken, err := net.ListenPacket("udp", NewAlike(t, 1, nil).Addresses[0]) // the TCP port must be free
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	second := StartNode(t, t.TempDir(), InCluster(first), func(c *base.Config) { c.Address = taken.LocalAddr().String() })
	third := StartNode(t, t.TempDir(), InCluster(first))
	Eventually(t, "the first and the third gossip", func() bool { return gossips(first) && gossips(third) })
	if gossips(second) {
		t.Error("a node takes part in gossip on a port that another program uses")
	}
}

// TestReported checks that a node takes the address of another one from gossip, unless that is about an older start, or about a node that
// the catalog does not know.
func TestReported(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	p, other := nodes[0].Peers, nodes[1].Peers.Member()
	is := func(want string) {
		t.Helper()
		if at := p.AddressOfServer(other.Server()); at != want {
			t.Errorf("the other node is at %s, want %s", at, want)
		}
	}
	is(other.Address)
	later := deaf.Address(t)
	p.Reported(cluster.Node{ID: 2, Incarnation: 1, Boot: other.Boot + 2, Run: "later", Address: later})
	is(later)
	p.Reported(cluster.Node{ID: 2, Incarnation: 1, Boot: other.Boot + 1, Run: "late", Address: deaf.Address(t)})
	is(later)
	stranger := cluster.Node{ID: 9, Incarnation: 1, Boot: 1, Run: "strange", Address: deaf.Address(t)}
	p.Reported(stranger)
	if at := p.AddressOfServer(stranger.Server()); at != "" {
		t.Errorf("a node that the catalog does not know is at %s", at)
	}
}
