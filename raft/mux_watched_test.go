package raft

import (
	"context"
	"encoding/binary"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/mux"
	"github.com/tidewire/tidewire/raft/internal/rpc"
)

// watchedTrio is a partition with three replicas and the timers of a node. Their Muxes are connected by pipes, so it runs in simulated time.
// It counts the requests between the nodes, and can make a node silent. 1.1 leads.
type watchedTrio struct {
	t        *testing.T
	net      *muxNet
	replicas map[ServerID]*testPartition
	change   func(ServerID, *PartitionConfig)
	next     uint64 // sequence of the next record

	mu       sync.Mutex
	silent   ServerID
	held     chan struct{}                  // requests wait until it is closed; nil: they do not
	requests map[ServerID]requestCount      // by receiver
	alter    func(corr uint32, kind *uint8) // changes the kind of a request, as its receiver sees it; may be nil
}

type requestCount struct{ answered, unanswered int }

const (
	watchedTimeout = 3 * time.Second
	unknownKind    = 200
)

// watchTrio runs a test with a watchedTrio.
func watchTrio(t *testing.T, change func(ServerID, *PartitionConfig), test func(*testing.T, *watchedTrio)) {
	simulate(t, func(t *testing.T) {
		w := &watchedTrio{
			t: t, net: newMuxNet(t, true), change: change,
			replicas: map[ServerID]*testPartition{}, requests: map[ServerID]requestCount{},
		}
		for _, from := range threeServers {
			w.net.add(from, func(c *MuxConfig) {
				dial := c.Dial
				c.Dial = func(ctx context.Context, to ServerID) (net.Conn, error) {
					if w.isSilent(from, to) {
						return nil, errLost
					}
					conn, err := dial(ctx, to)
					return watchedConn{conn, w, from, to}, err
				}
			})
		}
		for _, from := range threeServers {
			for _, to := range threeServers {
				if to != from {
					w.net.muxes[from].Connect(to)
				}
			}
		}
		synctest.Wait()
		for _, id := range threeServers {
			node := newNode(t)
			node.open()
			w.start(id, node)
		}
		w.replicas["1.1"].lead()
		pass(100 * time.Millisecond) // all have the first entries, and the first heartbeat is not due yet
		test(t, w)
	})
}

func (w *watchedTrio) start(id ServerID, node *testNode) *testPartition {
	p := node.partition(func(c *PartitionConfig) {
		c.Server, c.Voters, c.Peers = id, threeServers, w.net.muxes[id].Transport(0)
		c.HeartbeatTimeout, c.CommitTimeout = watchedTimeout, 5*time.Second
		if w.change != nil {
			w.change(id, c)
		}
	})
	w.t.Cleanup(p.Close)
	w.net.serve(id, p.Group())
	w.replicas[id] = p
	return p
}

// pass lets simulated time pass, and waits for everything that this causes at once.
func pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

// publish publishes one record at a leader.
func (w *watchedTrio) publish(leader ServerID) {
	w.t.Helper()
	must(w.t, w.replicas[leader].publish(&Pending{Producer: 7, Sequence: w.next, Count: 1}, batch(7, w.next, 100)).Err)
	w.next++
	synctest.Wait()
}

// count returns the requests that each server has got since the last call.
func (w *watchedTrio) count() map[ServerID]requestCount {
	w.mu.Lock()
	defer w.mu.Unlock()
	got := w.requests
	w.requests = map[ServerID]requestCount{}
	return got
}

// silence loses all bytes from and to a server, without closing a connection. "" ends that.
func (w *watchedTrio) silence(id ServerID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.silent = id
}

// holdRequests delays all requests until the call of release.
func (w *watchedTrio) holdRequests() (release func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	held := make(chan struct{})
	w.held = held
	return func() { close(held) }
}

func (w *watchedTrio) isSilent(from, to ServerID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.silent == from || w.silent == to
}

// watchedConn is the dialling end of a connection of a watchedTrio. Each write has whole frames.
type watchedConn struct {
	net.Conn
	trio     *watchedTrio
	from, to ServerID
}

func (c watchedConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.trio.isSilent(c.from, c.to) {
			return n, err
		}
	}
}

func (c watchedConn) Write(b []byte) (int, error) {
	c.trio.mu.Lock()
	held := c.trio.held
	c.trio.mu.Unlock()
	if held != nil {
		<-held
	}
	if c.trio.isSilent(c.from, c.to) {
		return len(b), nil
	}
	for rest := b; len(rest) > 0; {
		f, size, err := wire.DecodeHeader(rest, wire.MaxFrameLimit)
		if err != nil {
			return 0, err
		}
		if f.Op == wire.OpRaft {
			c.note(f.Corr, rest[wire.HeaderBytes:][:size])
		}
		rest = rest[wire.HeaderBytes+size:]
	}
	return c.Conn.Write(b)
}

// note counts a request of group 1, and lets alter change its kind.
func (c watchedConn) note(corr uint32, body []byte) {
	w := c.trio
	w.mu.Lock()
	defer w.mu.Unlock()
	kind, payload, sum := &body[1], body[2:len(body)-rpc.SumBytes], body[len(body)-rpc.SumBytes:]
	defer func() {
		binary.LittleEndian.PutUint32(sum, rpc.AddSum(rpc.SumOf(corr, uint64(body[0]), *kind), payload))
	}()
	if *kind == rpc.KindRole {
		return
	}
	n := w.requests[c.to]
	if corr == mux.NoAnswer {
		n.unanswered++
	} else {
		n.answered++
	}
	w.requests[c.to] = n
	if w.alter != nil {
		w.alter(corr, kind)
	}
}
