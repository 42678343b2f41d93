package raft

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// network connects the Muxes of one process by pipes. Each server has one group. The network can cut the connections of
// a server, and can watch, lose and repeat the requests that a Mux gives to its group.
type network struct {
	tb testing.TB

	mu       sync.Mutex
	muxes    map[ServerID]*Mux
	groups   map[ServerID]*Group
	pipes    map[ServerID][]net.Conn // by either end
	isolated map[ServerID]bool
	lost     map[[2]ServerID]bool // from, to
	passed   func(from, to ServerID, request any)
	repeats  bool           // some requests arrive a second time, late
	late     sync.WaitGroup // the deliveries of repeated requests
}

var errLost = errors.New("lost on the way")

func newNetwork(tb testing.TB) *network {
	n := &network{
		tb: tb, muxes: map[ServerID]*Mux{}, groups: map[ServerID]*Group{},
		pipes: map[ServerID][]net.Conn{}, isolated: map[ServerID]bool{}, lost: map[[2]ServerID]bool{},
	}
	tb.Cleanup(func() {
		for _, m := range n.muxes {
			m.Close()
		}
	})
	return n
}

// peers returns the transport of a server. The first call starts and connects its Mux.
func (n *network) peers(id ServerID) Transport {
	defer n.awaitLinks()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.muxes[id] == nil {
		n.muxes[id] = mux.New(mux.Config{
			Self: id,
			Dial: func(_ context.Context, to ServerID) (net.Conn, error) { return n.dial(id, to) },
		}, func(uint64) rpc.Replica { return n.replica(id) })
	}
	return n.muxes[id].Transport(0)
}

func (n *network) dial(from, to ServerID) (net.Conn, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.isolated[from] || n.isolated[to] {
		return nil, errLost
	}
	ours, theirs := net.Pipe()
	n.pipes[from], n.pipes[to] = append(n.pipes[from], ours), append(n.pipes[to], theirs)
	go n.muxes[to].Serve(theirs, from)
	return ours, nil
}

// awaitLinks waits until the links of isolated servers are down, and all others are up.
func (n *network) awaitLinks() {
	eventually(n.tb, "the links", func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		settled := true
		for from, m := range n.muxes {
			for to := range n.muxes {
				if to != from {
					m.Connect(to)
					down, cut := m.Transport(0).Lane(1, to) == nil, n.isolated[from] || n.isolated[to]
					settled = settled && down == cut
				}
			}
		}
		return settled
	})
}

// join makes g reachable. It replaces an earlier group of that server.
func (n *network) join(id ServerID, g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.groups[id] = g
}

// lose starts or stops losing the requests and answers from one server to another. The connections stay, so that
// requests in the other direction still take effect.
func (n *network) lose(from, to ServerID, lost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lost[[2]ServerID{from, to}] = lost
}

func (n *network) loses(from, to ServerID) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lost[[2]ServerID{from, to}]
}

// isolate disconnects a server from all others in both directions, or reconnects it.
func (n *network) isolate(id ServerID, cut bool) {
	n.mu.Lock()
	if n.isolated[id] = cut; cut {
		for _, pipe := range n.pipes[id] {
			pipe.Close()
		}
	}
	n.mu.Unlock()
	n.awaitLinks()
}

func (n *network) replica(id ServerID) rpc.Replica {
	n.mu.Lock()
	defer n.mu.Unlock()
	if g := n.groups[id]; g != nil {
		return tappedGroup{g, n, n.passed}
	}
	return absentGroup{}
}

// absentGroup gives the answer of a Mux that lacks the group, without first waiting a second for it.
type absentGroup struct{}

func (absentGroup) Serve(context.Context, any, []byte) (any, error)          { return nil, ErrNoPeer }
func (absentGroup) BeginRest(context.Context, *rpc.RestRequest, func()) bool { return false }

// repeat may deliver a request a second time.
func (n *network) repeat(g *Group, request any, body []byte) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.repeats && n.groups[g.cfg.Server] == g && rand.IntN(4) == 0 {
		n.late.Go(func() {
			time.Sleep(time.Duration(rand.IntN(300)) * time.Millisecond)
			_, _ = g.Serve(context.Background(), request, body)
		})
	}
}

// tappedGroup stands between a Mux and its group.
type tappedGroup struct {
	*Group
	net    *network
	passed func(from, to ServerID, request any)
}

func (g tappedGroup) Serve(ctx context.Context, request any, body []byte) (any, error) {
	from, to := rpc.SenderOf(ctx), g.cfg.Server
	if g.net.loses(from, to) {
		return nil, ErrNoPeer
	}
	if g.passed != nil {
		g.passed(from, to, request)
	}
	response, err := g.Group.Serve(ctx, request, body)
	g.net.repeat(g.Group, request, body)
	if g.net.loses(to, from) {
		return nil, ErrUnknownOutcome
	}
	return response, err
}

// trio is a partition with three voters, each on a node of its own.
type trio struct {
	tb       testing.TB
	net      *network
	replicas map[ServerID]*testPartition
	change   func(ServerID, *PartitionConfig)
}

var trioIDs = []ServerID{"1.1", "2.1", "3.1"}

// newTrio starts three voters with short timeouts. 1.1 starts the first election.
func newTrio(tb testing.TB, change func(ServerID, *PartitionConfig), logs ...func(*storage.Config)) *trio {
	tb.Helper()
	t := &trio{tb: tb, net: newNetwork(tb), replicas: make(map[ServerID]*testPartition), change: change}
	for _, id := range []ServerID{"3.1", "2.1", "1.1"} { // the first voter starts last, when the others are there
		n := newNode(tb)
		n.config = func(c *storage.Config) {
			for _, change := range logs {
				change(c)
			}
		}
		n.open()
		t.start(id, n)
	}
	tb.Cleanup(t.close)
	return t
}

// start starts a replica on a node.
func (t *trio) start(id ServerID, n *testNode) *testPartition {
	t.tb.Helper()
	p := n.partition(func(c *PartitionConfig) {
		c.Server, c.Voters, c.Peers = id, trioIDs, t.net.peers(id)
		c.HeartbeatTimeout, c.ElectionTimeout, c.CommitTimeout = 300*time.Millisecond, 300*time.Millisecond, time.Minute
		if t.change != nil {
			t.change(id, c)
		}
	})
	t.net.join(id, p.Group())
	t.replicas[id] = p
	return p
}

func (t *trio) close() {
	var all sync.WaitGroup
	for id, p := range t.replicas {
		if p != nil {
			t.net.join(id, nil)
			all.Go(p.Close)
		}
	}
	all.Wait()
	t.net.late.Wait()
	clear(t.replicas)
}

// lasting is for newTrio, in tests that need one leader from the beginning to the end. With short timeouts, a busy disk could cause an election.
func lasting(_ ServerID, c *PartitionConfig) {
	c.HeartbeatTimeout, c.ElectionTimeout = 5*time.Second, 5*time.Second
}

// leader waits until a replica leads that is not in the list, and returns it.
func (t *trio) leader(not ...ServerID) *testPartition {
	t.tb.Helper()
	var found *testPartition
	eventually(t.tb, "a leader", func() bool {
		for id, p := range t.replicas {
			if p != nil && p.IsLeader() && !slices.Contains(not, id) {
				found = p
				return true
			}
		}
		return false
	})
	return found
}

func (p *testPartition) id() ServerID { return p.cfg.Server }

// eventually polls until ok returns true. Use it for events that cannot be awaited.
func eventually(tb testing.TB, what string, ok func() bool) {
	tb.Helper()
	for end := time.Now().Add(timeout); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			tb.Fatalf("timeout while waiting for %s", what)
		}
	}
}
