//go:build sim

package peer_test

import (
	"context"
	"errors"
	"os"
	"testing"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/node"
	"github.com/tidewire/tidewire/broker/internal/peer"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/raft"
)

// A copy of a node's data was made before the last start of the node, or some time ago while the node ran. The copy lacks what the node has
// acknowledged since, so the cluster refuses it.
func TestClusterRefusesOldCopy(t *testing.T) {
	t.Parallel()
	for name, later := range map[string]func(t *testing.T, n *node.Node, first *node.Node){
		"before a start": func(t *testing.T, n, first *node.Node) {
			StopNode(t, n)
			StopNode(t, StartNode(t, n.Disk.Data.Dir, InCluster(first)))
		},
		"while it ran": func(t *testing.T, n, _ *node.Node) {
			if err := n.Peers.AnnounceCount(); err != nil {
				t.Fatal(err)
			}
			StopNode(t, n)
		},
	} {
		t.Run(name, func(t *testing.T) { refusesOldCopy(t, later) })
	}
}

func refusesOldCopy(t *testing.T, later func(t *testing.T, n, first *node.Node)) {
	first := StartNode(t, t.TempDir(), InCluster(nil))
	older := t.TempDir()
	joined := StartNode(t, t.TempDir(), InCluster(first))
	if err := os.CopyFS(older, os.DirFS(joined.Disk.Data.Dir)); err != nil {
		t.Fatal(err)
	}
	later(t, joined, first)
	wantRefusal(t, older, first)

	StopNode(t, first) // if no other disk is left, the copy can still be recovered
	if err := node.Recover(t.Context(), older, func(*node.Recovery) error { return nil }); err != nil {
		t.Fatal(err)
	}
	StartNode(t, t.TempDir(), InCluster(StartNode(t, older, InCluster(nil))))
}

func wantRefusal(t *testing.T, dir string, by *node.Node) {
	t.Helper()
	cfg := env.Config{Address: "127.0.0.1:0", DataDir: dir}
	InCluster(by)(&cfg)
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	for attempt := range 3 { // a process manager may try again
		n, err := TryStart(ctx, cfg)
		if n != nil {
			StopNode(t, n)
		}
		if env.ErrorID(err) != explain.ClusterRefused {
			t.Errorf("attempt %d: %v, want %s", attempt+1, err, explain.ClusterRefused)
		}
	}
}

// A node is gone for a moment. It leads again if it is back before the turn of another one to replace it.
func TestClusterKeepsLeaderThatIsBack(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	leader := nodes[0]
	Eventually(t, "the first node leads", leader.Catalog.Group().IsLeader)
	term := leader.Catalog.Group().Term()
	nodes[1].Peers.Detector.Campaign(leader.Self, [][]*raft.Group{nil, {nodes[1].Catalog.Group()}})
	if _, err := Operator(nodes[0]).CreateStream(t.Context(), catalog.StreamSpec{Name: "orders"}, false); err != nil {
		t.Fatal(err)
	}
	if now := leader.Catalog.Group().Term(); now != term {
		t.Errorf("term %d, want %d: the leader was deposed", now, term)
	}
}

// A node that starts accepts nodes that it does not know yet, but none from before a recovery.
func TestStartAfterRecoveryRefusesOldNodes(t *testing.T) {
	t.Parallel()
	nodes := StartCluster(t, 3)
	survivor := nodes[2]
	StopNode(t, survivor)
	missed := StartNode(t, t.TempDir(), InCluster(nodes[0]))
	claim := missed.Peers.Claim(peer.ForNATS)
	for _, n := range []*node.Node{missed, nodes[1], nodes[0]} {
		StopNode(t, n)
	}
	if err := node.Recover(t.Context(), survivor.Disk.Data.Dir, func(*node.Recovery) error { return nil }); err != nil {
		t.Fatal(err)
	}
	survivor = StartNode(t, survivor.Disk.Data.Dir, InCluster(nil))
	survivor.CaughtUp.Store(false)
	if err := survivor.Peers.CheckClaim(&claim, nil); !errors.Is(err, catalog.ErrNodeReplaced) {
		t.Errorf("a node of the old cluster: got %v, want ErrNodeReplaced", err)
	}
	claim.Incarnation += survivor.Catalog.State().LeastIncarnation
	if err := survivor.Peers.CheckClaim(&claim, nil); err != nil {
		t.Errorf("a node that has joined since the recovery: %v", err)
	}

	survivor.CaughtUp.Store(true)
	wantRefusal(t, missed.Disk.Data.Dir, survivor)
	StopNode(t, survivor)
	wantRefusal(t, missed.Disk.Data.Dir, survivor) // the node remembers it
}
