package raft

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	hraft "github.com/hashicorp/raft"

	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// network passes requests between the groups of one process. It can lose the messages from one server to another.
type network struct {
	mu      sync.Mutex
	groups  map[ServerID]*Group
	lost    map[[2]ServerID]bool // from, to
	passed  func(from, to ServerID, request any)
	repeats bool           // some requests arrive a second time, late
	late    sync.WaitGroup // the deliveries of repeated requests
}

var errLost = errors.New("lost on the way")

func newNetwork() *network {
	return &network{groups: make(map[ServerID]*Group), lost: make(map[[2]ServerID]bool)}
}

// join makes g reachable. It replaces an earlier group of that server.
func (n *network) join(id ServerID, g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.groups[id] = g
}

// lose starts or stops losing the requests and answers from one server to another.
func (n *network) lose(from, to ServerID, lost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lost[[2]ServerID{from, to}] = lost
}

// isolate disconnects a server from all others in both directions, or reconnects it.
func (n *network) isolate(id ServerID, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for other := range n.groups {
		n.lost[[2]ServerID{id, other}], n.lost[[2]ServerID{other, id}] = cut, cut
	}
}

func (n *network) way(from, to ServerID) (*Group, func(from, to ServerID, request any), bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.groups[to], n.passed, !n.lost[[2]ServerID{from, to}]
}

// repeated decides whether a request arrives twice.
func (n *network) repeated() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.repeats && rand.IntN(4) == 0
}

// peers returns the Peers of one server.
func (n *network) peers(id ServerID) Peers { return port{network: n, from: id} }

type port struct {
	NoPeers
	*network
	from ServerID
}

func (p port) CallContext(ctx context.Context, _ uint64, to ServerID, request, response any, body io.Reader) error {
	g, passed, ok := p.way(p.from, to)
	if g == nil || !ok {
		return rpc.NewPeerError(0, to, ErrNoPeer)
	}
	if passed != nil {
		passed(p.from, to, request)
	}
	var snapshot []byte
	if body != nil {
		var err error
		if snapshot, err = io.ReadAll(body); err != nil {
			return err
		}
	}
	if p.repeated() {
		again := received(request)
		p.late.Go(func() {
			time.Sleep(time.Duration(rand.IntN(300)) * time.Millisecond)
			_, _ = g.Serve(context.Background(), again, snapshot)
		})
	}
	type answer struct {
		response any
		err      error
	}
	done := make(chan answer, 1)
	go func() {
		r, err := g.Serve(ctx, received(request), snapshot)
		done <- answer{r, err}
	}()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case a := <-done:
		if _, _, ok := p.way(to, p.from); !ok {
			return errLost
		}
		if a.err != nil {
			return a.err
		}
		switch r := response.(type) {
		case *hraft.AppendEntriesResponse:
			*r = *a.response.(*hraft.AppendEntriesResponse)
		case *hraft.RequestVoteResponse:
			*r = *a.response.(*hraft.RequestVoteResponse)
		case *hraft.RequestPreVoteResponse:
			*r = *a.response.(*hraft.RequestPreVoteResponse)
		case *hraft.TimeoutNowResponse:
			*r = *a.response.(*hraft.TimeoutNowResponse)
		case *hraft.InstallSnapshotResponse:
			*r = *a.response.(*hraft.InstallSnapshotResponse)
		case *ConfirmResponse:
			*r = *a.response.(*ConfirmResponse)
		case *RecordsResponse:
			*r = *a.response.(*RecordsResponse)
		case *EntriesResponse:
			*r = *a.response.(*EntriesResponse)
		case *rpc.SurveyResponse:
			return rpc.DecodeResponse(rpc.KindSurvey, rpc.EncodeResponse(a.response), r)
		case *rpc.LedResponse:
			return rpc.DecodeResponse(rpc.KindLed, rpc.EncodeResponse(a.response), r)
		case *ForwardResponse:
		}
		return nil
	}
}

// received copies the parts of a request that either side might change, as a real network does.
func received(request any) any {
	r, ok := request.(*hraft.AppendEntriesRequest)
	if !ok {
		return request
	}
	c := *r
	c.Entries = nil
	for _, e := range r.Entries {
		c.Entries = append(c.Entries, &hraft.Log{Index: e.Index, Term: e.Term, Type: e.Type, Data: append([]byte(nil), e.Data...)})
	}
	return &c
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
	t := &trio{tb: tb, net: newNetwork(), replicas: make(map[ServerID]*testPartition), change: change}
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
