package catalog

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/raft"
	"github.com/tidewire/tidewire/storage"
)

// network carries requests between the catalogs of one process. An isolated server can reach no other, and no other can reach it.
type network struct {
	mu     sync.Mutex
	groups map[raft.ServerID]*raft.Group
	cut    map[raft.ServerID]bool
}

func (n *network) join(id raft.ServerID, g *raft.Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.groups[id] = g
}

func (n *network) isolate(id raft.ServerID, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[id] = cut
}

// to returns the group on server to, or nil if from cannot reach it.
func (n *network) to(from, to raft.ServerID) *raft.Group {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cut[from] || n.cut[to] {
		return nil
	}
	return n.groups[to]
}

// serverPeers is the network as one server sees it (raft.Transport).
type serverPeers struct {
	raft.NoPeers
	*network
	from raft.ServerID
}

func (p serverPeers) Call(ctx context.Context, group uint64, to raft.ServerID, request, response any, body io.Reader) error {
	g := p.to(p.from, to)
	if g == nil {
		return p.NoPeers.Call(ctx, group, to, request, response, body)
	}
	var snapshot []byte
	if body != nil {
		var err error
		if snapshot, err = io.ReadAll(body); err != nil {
			return err
		}
	}
	r, err := g.Serve(ctx, request, snapshot)
	if p.to(p.from, to) == nil {
		return fmt.Errorf("%w: the connection was lost", raft.ErrUnknownOutcome)
	}
	if err != nil {
		return err
	}
	reflect.ValueOf(response).Elem().Set(reflect.ValueOf(r).Elem())
	return nil
}

// testNode is one node of a testCluster.
type testNode struct {
	*Catalog
	node    *Node
	dir     string
	stop    func()
	changes chan string // names of changed streams, with "-" before purged ones; dropped while the channel is full
}

// testCluster is a cluster whose nodes run only the catalog.
type testCluster struct {
	*testing.T
	net   *network
	boots uint64
	clock func(node uint64) time.Time
}

// newTestCluster starts a cluster with count nodes and returns once all expected voters vote.
func newTestCluster(t *testing.T, count int, clock func(node uint64) time.Time) (*testCluster, []*testNode) {
	t.Helper()
	c := &testCluster{T: t, net: &network{groups: make(map[raft.ServerID]*raft.Group), cut: make(map[raft.ServerID]bool)}, clock: clock}
	all := []*testNode{c.start(&Node{ID: 1, Incarnation: 1, Address: "n1:1"}, t.TempDir(), false)}
	if err := all[0].BeginFloor(t.Context()); err != nil {
		t.Fatal(err)
	}
	for len(all) < count {
		all = append(all, c.add(all[0], fmt.Sprintf("n%d:1", len(all)+1), 0))
		// The first node restarts raft before it adds the second one. A change at that moment has an unknown outcome.
		eventually(t, "the catalog has the node", func() bool { return len(all[0].Group().Members()) == len(all) })
	}
	for _, m := range all { // a new voter counts once the other nodes have it in their logs
		c.voters(m, count)
	}
	return c, all
}

// add lets a new node join through another one.
func (c *testCluster) add(through *testNode, address string, replace uint64) *testNode {
	c.Helper()
	n, err := through.AddNode(c.Context(), address, replace)
	if err != nil {
		c.Fatal(err)
	}
	return c.start(n, c.TempDir(), true)
}

// start opens the catalog of a node and announces the node.
func (c *testCluster) start(n *Node, dir string, join bool) *testNode {
	c.Helper()
	m, err := c.tryStart(n, dir, join)
	if err != nil {
		c.Fatal(err)
	}
	return m
}

func (c *testCluster) tryStart(n *Node, dir string, join bool) (*testNode, error) {
	c.Helper()
	m := &testNode{node: n, dir: dir, changes: make(chan string, 1000)}
	cfg := CatalogConfig{Node: n.ID, Server: n.Server(), Peers: serverPeers{raft.NoPeers{}, c.net, n.Server()}, Join: join, Fatal: func(err error) { c.Error(err) },
		Changed: func(s *Stream, gone bool) {
			name := s.Name
			if gone {
				name = "-" + name
			}
			select {
			case m.changes <- name:
			default:
			}
		}}
	if c.clock != nil {
		cfg.Clock = func() time.Time { return c.clock(n.ID) }
	}
	var err error
	var stop func()
	if m.Catalog, stop, err = openWith(c.T, dir, storage.Config{SegmentBytes: 4 << 10}, cfg); err != nil {
		return nil, err
	}
	m.stop = sync.OnceFunc(func() {
		c.net.join(n.Server(), nil)
		stop()
	})
	c.Cleanup(m.stop)
	c.net.join(n.Server(), m.Group())
	c.boots++
	return m, m.Announce(c.Context(), Node{ID: n.ID, Incarnation: n.Incarnation, Address: n.Address, Boot: c.boots, Run: rand.Text()})
}

// voters waits until m sees count voters.
func (c *testCluster) voters(m *testNode, count int) {
	c.Helper()
	eventually(c.T, fmt.Sprintf("%d voters", count), func() bool {
		voters := slices.DeleteFunc(m.Group().Members(), func(m raft.Member) bool { return !m.Voter })
		return len(voters) == count
	})
}

// leader waits until a or b leads, and returns that node.
func (c *testCluster) leader(a, b *testNode) *testNode {
	c.Helper()
	select {
	case <-a.Group().Leading():
		return a
	case <-b.Group().Leading():
		return b
	case <-time.After(waitLimit):
		c.Fatalf("neither %s nor %s leads", a.node.Server(), b.node.Server())
		return nil
	}
}

// same waits until all nodes have applied everything that is committed, and compares their states.
func (c *testCluster) same(all ...*testNode) *State {
	c.Helper()
	for _, m := range all {
		if err := m.Confirm(c.Context()); err != nil {
			c.Fatal(err)
		}
	}
	want := all[0].State()
	for _, m := range all[1:] {
		if got := m.State(); !sameState(got, want) {
			c.Errorf("%s has\n%+v\n%s has\n%+v", m.node.Server(), got, all[0].node.Server(), want)
		}
	}
	return want
}

const waitLimit = time.Minute

// eventually polls ok, for conditions that have no event to wait for.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(waitLimit); !ok(); <-tick.C {
		if time.Now().After(end) {
			t.Fatalf("timed out waiting for %s", what)
		}
	}
}
